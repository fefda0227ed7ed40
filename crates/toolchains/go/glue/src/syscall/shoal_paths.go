package syscall

import (
	"internal/stringslite"
	"unsafe"
)

const (
	// The descriptor of /tmp. Those of its files follow, and those of the host are far below.
	shoalTemporary = 1 << 20
	// What stands for the directory of a path when the component has no `files`.
	shoalNowhere = -1
)

// For internal/syscall/unix.
var (
	ShoalUnlinkFile      = path_unlink_file
	ShoalRemoveDirectory = path_remove_directory
	ShoalStat            = path_filestat_get
	ShoalCreateDirectory = path_create_directory
)

// Stands for /app if `files` puts nothing there, because the working directory of a process exists.
var shoalEmptyDirectory = shoalNewNode(true)

// The path of each open descriptor of `files`.
var shoalOpenPaths = map[int32]string{}

func preparePath(path string) (int32, *byte, size) {
	directory := cwd
	if isAbs(path) {
		directory = "/"
	}
	whole := joinPath(directory, path)
	fd := int32(shoalTemporary)
	rest, isBelow := stringslite.CutPrefix(whole+"/", "/tmp/")
	if !isBelow {
		fd, rest = shoalPreopenOf(whole)
	}
	return fd, unsafe.StringData(rest), size(len(rest))
}

// shoalIsHosts says whether the host has the descriptor.
func shoalIsHosts(fd int32) bool { return fd != shoalNowhere && fd < shoalTemporary }

// shoalNameOf reverses preparePath. A path below an open directory stays relative.
func shoalNameOf(fd int32, path *byte, length size) string {
	name := unsafe.String(path, length)
	for _, preopen := range preopens {
		if preopen.fd == fd {
			return joinPath(preopen.name, name)
		}
	}
	if fd == shoalNowhere {
		return joinPath("/", name)
	}
	return name
}

// shoalAbsoluteNameOf also resolves a path below an open directory of `files`.
func shoalAbsoluteNameOf(fd int32, path *byte, length size) string {
	if directory, isOpen := shoalOpenPaths[fd]; isOpen {
		return joinPath(directory, unsafe.String(path, length))
	}
	return shoalNameOf(fd, path, length)
}

func shoalFind(fd int32, path *byte, length size) (parent *shoalNode, name string, node *shoalNode, errno Errno) {
	directory := shoalFiles[fd]
	if directory == nil {
		return nil, "", nil, ENOENT
	}
	parent, name, node, errno = directory.node.find(unsafe.String(path, length))
	if parent == shoalEmptyDirectory {
		// Without a parent, nothing can be created there.
		return nil, "", nil, ENOENT
	}
	return parent, name, node, errno
}

// shoalLacksWorkingDirectory says whether a lookup outside of /tmp has failed to find /app itself.
func shoalLacksWorkingDirectory(fd int32, path *byte, length size, errno Errno) bool {
	return errno == ENOENT && stringslite.TrimSuffix(shoalNameOf(fd, path, length), "/") == "/app"
}

func shoalOpen(file *shoalFile, opened *int32) Errno {
	for *opened = shoalTemporary; shoalFiles[*opened] != nil; {
		*opened++
	}
	shoalFiles[*opened] = file
	return 0
}

func path_open(fd int32, lookup lookupflags, path *byte, length size, open oflags, allowed, inherited rights, flags fdflags, opened *int32) Errno {
	fd, path, length = shoalResolve(fd, path, length)
	if shoalIsMounted(fd) {
		errno := shoalInMount(path, length, func() Errno {
			// This file keeps its own position, and every write is already ordered.
			return native_path_open(fd, lookup, path, length, open, allowed, inherited, 0, opened)
		})
		if errno == 0 {
			shoalMountedFiles[*opened] = &shoalMountedFile{appends: flags&FDFLAG_APPEND != 0}
		}
		return errno
	}
	if fd < shoalTemporary {
		if name, node := shoalParentAt(fd, path, length); node != nil && open&OFLAG_CREATE == 0 && allowed&RIGHT_FD_WRITE == 0 {
			shoalAddHostEntries(node, fd, path, length)
			return shoalOpen(&shoalFile{node: node, allowed: allowed, path: name}, opened)
		}
		errno := ENOENT
		if shoalIsHosts(fd) {
			errno = native_path_open(fd, lookup, path, length, open, allowed, inherited, flags, opened)
		} else if open&OFLAG_CREATE != 0 {
			errno = EROFS
		}
		switch {
		case errno == 0:
			shoalOpenPaths[*opened] = shoalAbsoluteNameOf(fd, path, length)
		case open&OFLAG_CREATE != 0 || allowed&RIGHT_FD_WRITE != 0:
			return shoalRefuseWrite(fd, path, length, errno)
		case shoalLacksWorkingDirectory(fd, path, length, errno):
			return shoalOpen(&shoalFile{node: shoalEmptyDirectory, allowed: allowed}, opened)
		}
		return shoalNoteMissing(fd, path, length, errno)
	}
	parent, name, node, errno := shoalFind(fd, path, length)
	switch {
	case errno != 0:
		return errno
	case node == nil && open&OFLAG_CREATE == 0:
		return ENOENT
	case node == nil:
		node = shoalNewNode(false)
		parent.children[name] = node
	case open&OFLAG_EXCL != 0:
		return EEXIST
	case node.children == nil && open&OFLAG_DIRECTORY != 0:
		return ENOTDIR
	case node.children != nil && allowed&RIGHT_FD_WRITE != 0:
		return EISDIR
	case open&OFLAG_TRUNC != 0:
		node.truncate(0)
	}
	return shoalOpen(&shoalFile{node: node, allowed: allowed, appends: flags&FDFLAG_APPEND != 0}, opened)
}

func path_filestat_get(fd int32, lookup lookupflags, path *byte, length size, stat unsafe.Pointer) Errno {
	fd, path, length = shoalResolve(fd, path, length)
	if shoalIsMounted(fd) {
		return shoalInMount(path, length, func() Errno { return native_path_filestat_get(fd, lookup, path, length, stat) })
	}
	if fd < shoalTemporary {
		if _, node := shoalParentAt(fd, path, length); node != nil {
			*(*Stat_t)(stat) = node.stat()
			return 0
		}
		errno := ENOENT
		if shoalIsHosts(fd) {
			errno = native_path_filestat_get(fd, lookup, path, length, stat)
		}
		if shoalLacksWorkingDirectory(fd, path, length, errno) {
			*(*Stat_t)(stat) = shoalEmptyDirectory.stat()
			return 0
		}
		return shoalNoteMissing(fd, path, length, errno)
	}
	_, _, node, errno := shoalFind(fd, path, length)
	if node == nil {
		return shoalMissing(errno)
	}
	*(*Stat_t)(stat) = node.stat()
	return 0
}

func path_create_directory(fd int32, path *byte, length size) Errno {
	fd, path, length = shoalResolve(fd, path, length)
	if shoalIsMounted(fd) {
		return shoalInMount(path, length, func() Errno { return native_path_create_directory(fd, path, length) })
	}
	if _, node := shoalParentAt(fd, path, length); node != nil || fd < shoalTemporary && shoalLacksWorkingDirectory(fd, path, length, ENOENT) {
		return EEXIST
	}
	if shoalIsHosts(fd) {
		return shoalRefuseWrite(fd, path, length, native_path_create_directory(fd, path, length))
	}
	parent, name, node, errno := shoalFind(fd, path, length)
	switch {
	case fd == shoalNowhere:
		return shoalRefuseWrite(fd, path, length, EROFS)
	case node != nil:
		return EEXIST
	case errno == 0:
		parent.children[name] = shoalNewNode(true)
	}
	return errno
}

func path_remove_directory(fd int32, path *byte, length size) Errno {
	fd, path, length = shoalResolve(fd, path, length)
	if shoalIsMounted(fd) {
		return shoalInMount(path, length, func() Errno { return native_path_remove_directory(fd, path, length) })
	}
	if shoalIsHosts(fd) {
		return native_path_remove_directory(fd, path, length)
	}
	parent, name, node, errno := shoalFind(fd, path, length)
	switch {
	case node == nil:
		return shoalMissing(errno)
	case node.children == nil:
		return ENOTDIR
	case len(node.children) > 0:
		return ENOTEMPTY
	case parent == nil:
		return EBUSY
	}
	delete(parent.children, name)
	return 0
}

func path_unlink_file(fd int32, path *byte, length size) Errno {
	fd, path, length = shoalResolve(fd, path, length)
	if shoalIsMounted(fd) {
		return shoalInMount(path, length, func() Errno { return native_path_unlink_file(fd, path, length) })
	}
	if shoalIsHosts(fd) {
		return native_path_unlink_file(fd, path, length)
	}
	parent, name, node, errno := shoalFind(fd, path, length)
	switch {
	case node == nil:
		return shoalMissing(errno)
	case node.children != nil:
		return EISDIR
	}
	delete(parent.children, name)
	return 0
}

func path_rename(fd int32, path *byte, length size, newFd int32, newPath *byte, newLength size) Errno {
	isMounted, isNewMounted := shoalIsMounted(fd), shoalIsMounted(newFd)
	switch {
	case isMounted && isNewMounted:
		rename := func() Errno { return native_path_rename(fd, path, length, newFd, newPath, newLength) }
		return shoalInMount(path, length, func() Errno { return shoalInMount(newPath, newLength, rename) })
	case isNewMounted || isMounted && newFd >= shoalTemporary:
		return EXDEV
	}
	if !isMounted && shoalIsHosts(fd) && shoalIsHosts(newFd) {
		return shoalRefuseWrite(newFd, newPath, newLength, native_path_rename(fd, path, length, newFd, newPath, newLength))
	}
	if newFd < shoalTemporary {
		return shoalRefuseWrite(newFd, newPath, newLength, EXDEV)
	}
	if fd < shoalTemporary {
		return EXDEV
	}
	parent, name, node, errno := shoalFind(fd, path, length)
	newParent, newName, replaced, newErrno := shoalFind(newFd, newPath, newLength)
	switch {
	case node == nil:
		return shoalMissing(errno)
	case newErrno != 0 || node == replaced:
		return newErrno
	case parent == nil || newParent == nil || node.contains(newParent):
		return EINVAL
	case replaced != nil && replaced.children != nil:
		return EEXIST
	case replaced != nil && node.children != nil:
		return ENOTDIR
	}
	delete(parent.children, name)
	newParent.children[newName] = node
	return 0
}

// shoalMissing is the error of a path without a node.
func shoalMissing(errno Errno) Errno {
	if errno == 0 {
		return ENOENT
	}
	return errno
}

func UtimesNano(path string, times []Timespec) error {
	// The value of os.Chtimes for a time that stays as it is.
	const omitted = -2
	var stat Stat_t
	if err := Stat(path, &stat); err != nil {
		return err
	}
	fd, name, length := preparePath(path)
	if shoalIsMounted(fd) {
		return native_UtimesNano(path, times)
	}
	_, _, node, _ := shoalFind(fd, name, length)
	if node == nil {
		return shoalRefuseWrite(fd, name, length, EROFS)
	}
	if times[1].Nsec != omitted {
		node.modified = uint64(TimespecToNsec(times[1]))
	}
	return nil
}

// Chown changes nothing, as Chmod: files have neither owners nor permissions.
func Chown(path string, _, _ int) error { return Stat(path, new(Stat_t)) }

func Fchown(fd, _, _ int) error { return Fstat(fd, new(Stat_t)) }

func Lchown(path string, uid, gid int) error { return Chown(path, uid, gid) }
