package linux

import (
	"strings"
	"syscall"
)

const (
	workingDirectory = -100  // AT_FDCWD
	removeDirectory  = 0x200 // AT_REMOVEDIR

	// The descriptor of /dev/urandom, far above all others. Without that file, SQLite seeds random() with the time.
	randomDescriptor = 1 << 30
)

// The flags of package syscall, by the flags of Linux. The others have no meaning in a sandbox.
var openFlags = map[uintptr]int{
	0o1: syscall.O_WRONLY, 0o2: syscall.O_RDWR, 0o100: syscall.O_CREAT, 0o200: syscall.O_EXCL,
	0o1000: syscall.O_TRUNC, 0o2000: syscall.O_APPEND, 0o200000: syscall.O_DIRECTORY,
}

// The open descriptors of `-shm` files.
var walIndexes = map[int]bool{}

// A status is a `struct stat`.
type status struct {
	device, inode               uint64
	mode, links, owner, group   uint32
	_, _, size                  uint64
	blockBytes, _               uint32
	blocks                      uint64
	accessed, modified, changed timespec
}

func callWithPath(number uintptr, path string, argument uintptr) (int, error) {
	switch {
	case number == SYS_OPENAT:
		return open(path, argument)
	case number == SYS_NEWFSTATAT:
		return 0, stat(syscall.Stat, path, at[status](argument))
	case number == SYS_FACCESSAT:
		// WASI has no permission bits.
		return 0, syscall.Stat(path, new(syscall.Stat_t))
	case number == SYS_MKDIRAT:
		return 0, syscall.Mkdir(path, uint32(argument))
	case argument&removeDirectory != 0:
		return 0, syscall.Rmdir(path)
	}
	return 0, syscall.Unlink(path)
}

func open(path string, linuxFlags uintptr) (int, error) {
	if path == "/dev/urandom" {
		return randomDescriptor, nil
	}
	flags := 0
	for linuxFlag, flag := range openFlags {
		if linuxFlags&linuxFlag != 0 {
			flags |= flag
		}
	}
	if flags&syscall.O_RDWR != 0 {
		if err := syscall.ShoalAdmitDatabase(path); err != nil {
			return 0, err
		}
	}
	fd, err := syscall.Open(path, flags, 0o600)
	if database, isIndex := strings.CutSuffix(path, "-shm"); err == nil && isIndex {
		// The name of a database may have the same suffix.
		walIndexes[fd] = syscall.Stat(database+"-wal", new(syscall.Stat_t)) == nil
	}
	return fd, err
}

func closeFile(fd int) error {
	if fd == randomDescriptor {
		return nil
	}
	delete(walIndexes, fd)
	return syscall.Close(fd)
}

func read(fd int, buffer []byte) (int, error) {
	if fd == randomDescriptor {
		return len(buffer), syscall.RandomGet(buffer)
	}
	return syscall.Read(fd, buffer)
}

func stat[File any](ask func(File, *syscall.Stat_t) error, file File, result *status) error {
	const regularMode, directoryMode = 0o100644, 0o40755
	var found syscall.Stat_t
	if err := ask(file, &found); err != nil {
		return err
	}
	*result = status{
		device: found.Dev, inode: found.Ino, mode: regularMode, links: uint32(found.Nlink),
		size: found.Size, blockBytes: 4096, blocks: (found.Size + 511) / 512,
		accessed: timespecOf(int64(found.Atime)), modified: timespecOf(int64(found.Mtime)), changed: timespecOf(int64(found.Ctime)),
	}
	if found.Filetype == syscall.FILETYPE_DIRECTORY {
		result.mode = directoryMode
	}
	return nil
}

func getcwd(buffer []byte) (int, error) {
	path, err := syscall.Getwd()
	if len(path) >= len(buffer) {
		return 0, syscall.ERANGE
	}
	return copy(buffer, path+"\x00"), err
}

// fcntl grants every POSIX lock, as Linux does for the only process that uses a file. SQLite arbitrates between its own
// connections. OFD locks would conflict within a process, so they fail as on a kernel that lacks them.
func fcntl(command, argument uintptr) error {
	const getFlags, setFlags, getLock, setLock, awaitLock = 1, 2, 5, 6, 7
	const unlocked = 2
	switch command {
	case getFlags, setFlags, setLock, awaitLock:
		return nil
	case getLock:
		*at[int16](argument) = unlocked
		return nil
	}
	return syscall.EINVAL
}
