package syscall

import (
	"internal/byteorder"
	"internal/stringslite"
	"unsafe"
)

// The mounts of a Volume are the preopened directories other than "/", which holds the `files` of the manifest. The
// host also shows those files below a mount.

// A shoalMountedFile is an open file or directory of a mount. Reads and writes name their position, because the adapter's
// streams split a write into pieces of 4 KiB, and keep positions of their own.
type shoalMountedFile struct {
	appends bool
	offset  int64
}

var shoalMountedFiles = map[int32]*shoalMountedFile{}

func shoalIsMount(preopen opendir) bool { return preopen.name != "/" }

// shoalIsMounted says whether a descriptor belongs to a Volume.
func shoalIsMounted(fd int32) bool {
	for _, preopen := range preopens {
		if preopen.fd == fd {
			return shoalIsMount(preopen)
		}
	}
	return shoalMountedFiles[fd] != nil
}

// shoalPreopenOf returns the preopened directory of a clean absolute path, and the rest of the path. Go's own search would
// find /app/database in the mount /app/data.
func shoalPreopenOf(path string) (fd int32, rest string) {
	fd, rest = shoalNowhere, path[1:]
	for _, preopen := range preopens {
		inner, isBelow := stringslite.CutPrefix(stringslite.TrimSuffix(path, "/")+"/", preopen.name+"/")
		if !shoalIsMount(preopen) {
			fd = preopen.fd
		} else if isBelow {
			fd, rest = preopen.fd, stringslite.TrimSuffix(inner, "/")
			break
		}
	}
	if rest == "" {
		rest = "."
	}
	return fd, rest
}

// shoalInMount runs a call of the host, which would end the sandbox for a name that is not UTF-8.
func shoalInMount(path *byte, length size, call func() Errno) Errno {
	name := unsafe.String(path, length)
	for index, letter := range name {
		if letter == '\uFFFD' && !stringslite.HasPrefix(name[index:], "\uFFFD") {
			return EILSEQ
		}
	}
	return call()
}

func (f *shoalMountedFile) read(fd int, buffer []byte) (int, error) {
	count, err := native_Pread(fd, buffer, f.offset)
	var stat Stat_t
	if err != nil && Fstat(fd, &stat) == nil && stat.Filetype == FILETYPE_DIRECTORY {
		return 0, EISDIR
	}
	f.offset += int64(count)
	return count, err
}

func (f *shoalMountedFile) write(fd int, bytes []byte) (int, error) {
	if f.appends {
		if errno := f.seek(int32(fd), 0, WHENCE_END); errno != 0 {
			return 0, errno
		}
	}
	count, err := shoalWriteAll(fd, bytes, f.offset)
	f.offset += int64(count)
	return count, err
}

// shoalWriteAll repeats short writes, which a program that calls package syscall does not expect from a file.
func shoalWriteAll(fd int, bytes []byte, offset int64) (done int, err error) {
	// Bounds the copy that the host makes.
	const pieceBytesMax = 1 << 20
	for done < len(bytes) && err == nil {
		var count int
		count, err = native_Pwrite(fd, bytes[done:min(len(bytes), done+pieceBytesMax)], offset+int64(done))
		if done += count; count == 0 && err == nil {
			err = EIO
		}
	}
	if done > 0 {
		// The next write reports the error, as on Linux.
		return done, nil
	}
	return 0, err
}

func (f *shoalMountedFile) seek(fd int32, distance int64, whence uint32) Errno {
	var stat Stat_t
	if whence == WHENCE_END {
		if errno := native_fd_filestat_get(fd, unsafe.Pointer(&stat)); errno != 0 {
			return errno
		}
	}
	origins := [...]int64{WHENCE_SET: 0, WHENCE_CUR: f.offset, WHENCE_END: int64(stat.Size)}
	if int(whence) >= len(origins) || origins[whence]+distance < 0 {
		return EINVAL
	}
	f.offset = origins[whence] + distance
	return 0
}

// The directories above the mounts, by their path. They exist even if `files` puts nothing there.
var shoalParents = map[string]*shoalNode{}

// shoalParentAt returns the path and the node of a directory above a mount. Its children are the next steps to the mounts.
func shoalParentAt(fd int32, path *byte, length size) (string, *shoalNode) {
	name := shoalNameOf(fd, path, length)
	if !isAbs(name) {
		return "", nil
	}
	name = stringslite.TrimSuffix(joinPath("/", name), "/") + "/"
	if shoalParents[name] == nil {
		for _, preopen := range preopens {
			if rest, isBelow := stringslite.CutPrefix(preopen.name, name); isBelow && shoalIsMount(preopen) {
				if shoalParents[name] == nil {
					shoalParents[name] = shoalNewNode(true)
				}
				child, _, _ := stringslite.Cut(rest, "/")
				shoalParents[name].children[child] = shoalNewNode(true)
			}
		}
	}
	return name, shoalParents[name]
}

// shoalAddHostEntries adds the names that `files` has in a directory above a mount.
func shoalAddHostEntries(node *shoalNode, fd int32, path *byte, length size) {
	const headerBytes, lengthOffset, typeOffset = 24, 16, 20
	var directory int32
	if !shoalIsHosts(fd) || native_path_open(fd, 0, path, length, OFLAG_DIRECTORY, RIGHT_FD_READDIR, 0, 0, &directory) != 0 {
		return
	}
	defer native_fd_close(directory)
	// It holds one entry, whose name has at most 255 bytes.
	var entry [headerBytes + 256]byte
	var written size
	for cookie := dircookie(0); native_fd_readdir(directory, &entry[0], size(len(entry)), cookie, &written) == 0 && written >= headerBytes; {
		cookie = byteorder.LEUint64(entry[:])
		name := string(entry[headerBytes:min(written, headerBytes+byteorder.LEUint32(entry[lengthOffset:]))])
		if name != "." && name != ".." && node.children[name] == nil {
			node.children[name] = shoalNewNode(entry[typeOffset] == FILETYPE_DIRECTORY)
		}
	}
}

// shoalResolve turns a path below an open directory above a mount into a path below a preopened directory.
func shoalResolve(fd int32, path *byte, length size) (int32, *byte, size) {
	if file := shoalFiles[fd]; file != nil && file.path != "" {
		return preparePath(joinPath(file.path, unsafe.String(path, length)))
	}
	return fd, path, length
}
