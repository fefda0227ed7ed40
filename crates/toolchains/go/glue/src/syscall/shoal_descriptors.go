package syscall

import (
	"internal/byteorder"
	"unsafe"
)

// A shoalFile is an open shoalNode.
type shoalFile struct {
	node    *shoalNode
	allowed rights
	appends bool
	offset  int64
	// Set for a directory above a mount.
	path string
	// The entries of a directory as fd_readdir returns them, from when the listing began.
	entries [][]byte
}

var shoalFiles = map[int32]*shoalFile{shoalTemporary: {node: shoalNewTemporary()}}

func shoalNewTemporary() *shoalNode {
	root := shoalNewNode(true)
	root.children["scratch"] = shoalNewNode(true)
	return root
}

func fd_close(fd int32) Errno {
	if shoalFiles[fd] == nil {
		delete(shoalMountedFiles, fd)
		delete(shoalOpenPaths, fd)
		return native_fd_close(fd)
	}
	delete(shoalFiles, fd)
	return 0
}

func (f *shoalFile) readAt(buffer []byte, offset int64) (int, error) {
	switch {
	case f.node.children != nil:
		return 0, EISDIR
	case f.allowed&RIGHT_FD_READ == 0:
		return 0, EBADF
	}
	return f.node.readAt(buffer, offset), nil
}

func (f *shoalFile) writeAt(bytes []byte, offset int64) (int, error) {
	if f.allowed&RIGHT_FD_WRITE == 0 {
		return 0, EBADF
	}
	f.node.writeAt(bytes, offset)
	return len(bytes), nil
}

// How to read from the descriptors that ShoalLendDescriptor has lent.
var shoalLent map[int]func([]byte) (int, error)

// ShoalLendDescriptor calls `use` with a descriptor that supports only Read.
func ShoalLendDescriptor(read func([]byte) (int, error), use func(uintptr) bool) bool {
	if shoalLent == nil {
		shoalLent = map[int]func([]byte) (int, error){}
	}
	// Far above the descriptors of the host, and below the descriptors of /tmp.
	fd := shoalTemporary - 1
	for shoalLent[fd] != nil {
		fd--
	}
	shoalLent[fd] = read
	defer delete(shoalLent, fd)
	return use(uintptr(fd))
}

func Read(fd int, buffer []byte) (int, error) {
	if read := shoalLent[fd]; read != nil {
		return read(buffer)
	}
	if mounted := shoalMountedFiles[int32(fd)]; mounted != nil {
		return mounted.read(fd, buffer)
	}
	file := shoalFiles[int32(fd)]
	if file == nil {
		return native_Read(fd, buffer)
	}
	count, err := file.readAt(buffer, file.offset)
	file.offset += int64(count)
	return count, err
}

// ShoalWriteOutput wraps the writes to the standard streams.
var ShoalWriteOutput func(write func(int, []byte) (int, error), fd int, bytes []byte) (int, error)

func Write(fd int, bytes []byte) (int, error) {
	if fd == Stdout || fd == Stderr {
		if fd == Stderr {
			shoalNoteOutput = Stderr
		}
		if ShoalWriteOutput != nil {
			return ShoalWriteOutput(native_Write, fd, bytes)
		}
	}
	if mounted := shoalMountedFiles[int32(fd)]; mounted != nil {
		return mounted.write(fd, bytes)
	}
	file := shoalFiles[int32(fd)]
	if file == nil {
		return native_Write(fd, bytes)
	}
	if file.appends {
		file.offset = file.node.size
	}
	count, err := file.writeAt(bytes, file.offset)
	file.offset += int64(count)
	return count, err
}

func Pread(fd int, buffer []byte, offset int64) (int, error) {
	if file := shoalFiles[int32(fd)]; file != nil {
		return file.readAt(buffer, offset)
	}
	return native_Pread(fd, buffer, offset)
}

func Pwrite(fd int, bytes []byte, offset int64) (int, error) {
	if file := shoalFiles[int32(fd)]; file != nil {
		return file.writeAt(bytes, offset)
	}
	if shoalMountedFiles[int32(fd)] != nil {
		return shoalWriteAll(fd, bytes, offset)
	}
	return native_Pwrite(fd, bytes, offset)
}

func fd_seek(fd int32, distance filedelta, whence uint32, position *filesize) Errno {
	if mounted := shoalMountedFiles[fd]; mounted != nil {
		errno := mounted.seek(fd, distance, whence)
		*position = filesize(mounted.offset)
		return errno
	}
	file := shoalFiles[fd]
	if file == nil {
		return native_fd_seek(fd, distance, whence, position)
	}
	origins := [...]int64{WHENCE_SET: 0, WHENCE_CUR: file.offset, WHENCE_END: file.node.size}
	if int(whence) >= len(origins) || origins[whence]+distance < 0 {
		return EINVAL
	}
	file.offset = origins[whence] + distance
	*position = filesize(file.offset)
	return 0
}

// fd_sync has nothing to do in a Volume, because the node holds back responses until earlier writes are stored. The adapter
// would refuse a directory.
func fd_sync(fd int32) Errno {
	if shoalFiles[fd] == nil && shoalMountedFiles[fd] == nil {
		return native_fd_sync(fd)
	}
	return 0
}

func fd_filestat_get(fd int32, stat unsafe.Pointer) Errno {
	file := shoalFiles[fd]
	if file == nil {
		return native_fd_filestat_get(fd, stat)
	}
	*(*Stat_t)(stat) = file.node.stat()
	return 0
}

func fd_filestat_set_size(fd int32, length filesize) Errno {
	file := shoalFiles[fd]
	if file == nil {
		return native_fd_filestat_set_size(fd, length)
	}
	if file.allowed&RIGHT_FD_WRITE == 0 || int64(length) < 0 {
		return EINVAL
	}
	file.node.truncate(int64(length))
	return 0
}

func fd_readdir(fd int32, buffer *byte, length size, cookie dircookie, written *size) Errno {
	file := shoalFiles[fd]
	if file == nil {
		return native_fd_readdir(fd, buffer, length, cookie, written)
	}
	if file.node.children == nil {
		return ENOTDIR
	}
	if cookie == 0 {
		file.entries = nil
		for name, child := range file.node.children {
			entry := byteorder.LEAppendUint64(nil, uint64(len(file.entries)+1))
			entry = byteorder.LEAppendUint64(entry, child.inode)
			entry = byteorder.LEAppendUint32(entry, uint32(len(name)))
			entry = byteorder.LEAppendUint32(entry, uint32(child.stat().Filetype))
			file.entries = append(file.entries, append(entry, name...))
		}
	}
	*written = 0
	for _, entry := range file.entries[min(int(cookie), len(file.entries)):] {
		*written += size(copy(unsafe.Slice(buffer, length)[*written:], entry))
	}
	return 0
}

// fd_fdstat_set_flags keeps all files blocking. Otherwise a read waits in Go's poller, which no event of the host resumes.
func fd_fdstat_set_flags(fd int32, flags fdflags) Errno {
	return native_fd_fdstat_set_flags(fd, flags&^FDFLAG_NONBLOCK)
}
