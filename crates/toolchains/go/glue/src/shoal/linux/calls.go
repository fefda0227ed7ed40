// Package linux implements the system calls of Linux on riscv64 that SQLite makes through modernc.org/libc.
//
// In packages that were translated from C, the adapter uses the names of this package instead of the same names of
// syscall and golang.org/x/sys/unix. No other package imports it.
package linux

import (
	"strconv"
	"syscall"
	"unsafe"
)

const (
	SYS_GETCWD        = 17
	SYS_FCNTL         = 25
	SYS_MKDIRAT       = 34
	SYS_UNLINKAT      = 35
	SYS_FTRUNCATE     = 46
	SYS_FACCESSAT     = 48
	SYS_FCHMOD        = 52
	SYS_OPENAT        = 56
	SYS_CLOSE         = 57
	SYS_READ          = 63
	SYS_WRITE         = 64
	SYS_PREAD64       = 67
	SYS_PWRITE64      = 68
	SYS_NEWFSTATAT    = 79
	SYS_FSTAT         = 80
	SYS_FSYNC         = 82
	SYS_FDATASYNC     = 83
	SYS_NANOSLEEP     = 101
	SYS_CLOCK_GETTIME = 113
	SYS_GETPID        = 172
	SYS_GETEUID       = 175
	SYS_MUNMAP        = 215
	SYS_MMAP          = 222
	SYS_MADVISE       = 233

	// UnknownCall stands for the constants of all other calls.
	UnknownCall = 1 << 16
)

// An errorNumber has the numbers of Linux and the width of a register. syscall.Errno has neither.
type errorNumber uintptr

var linuxErrors = map[error]errorNumber{
	syscall.EPERM: 1, syscall.ENOENT: 2, syscall.EINTR: 4, syscall.EIO: 5, syscall.EBADF: 9, syscall.EAGAIN: 11,
	syscall.ENOMEM: 12, syscall.EACCES: 13, syscall.EBUSY: 16, syscall.EEXIST: 17, syscall.ENODEV: 19, syscall.ENOTDIR: 20,
	syscall.EISDIR: 21, syscall.EINVAL: 22, syscall.EMFILE: 24, syscall.EFBIG: 27, syscall.ENOSPC: 28, syscall.EROFS: 30,
	syscall.ERANGE: 34, syscall.ENAMETOOLONG: 36, syscall.ENOSYS: 38, syscall.ENOTEMPTY: 39, syscall.ELOOP: 40,
}

func (e errorNumber) Error() string { return "error " + strconv.Itoa(int(e)) + " of Linux" }

//go:uintptrescapes
func Syscall(number, a, b, c uintptr) (uintptr, uintptr, errorNumber) {
	return Syscall6(number, a, b, c, 0, 0, 0)
}

//go:uintptrescapes
func Syscall6(number, a, b, c, d, e, _ uintptr) (uintptr, uintptr, errorNumber) {
	result, err := call(number, a, b, c, d, e)
	if err == nil {
		return uintptr(result), 0, 0
	}
	if linuxErrors[err] == 0 {
		err = syscall.EIO
	}
	return ^uintptr(0), 0, linuxErrors[err]
}

func call(number, a, b, c, d, e uintptr) (int, error) {
	fd := int(int32(a))
	switch number {
	case SYS_OPENAT, SYS_NEWFSTATAT, SYS_FACCESSAT, SYS_MKDIRAT, SYS_UNLINKAT:
		if fd == workingDirectory {
			return callWithPath(number, stringAt(b), c)
		}
	case SYS_GETCWD:
		return getcwd(bytesAt(a, b))
	case SYS_CLOSE:
		return 0, closeFile(fd)
	case SYS_READ:
		return read(fd, bytesAt(b, c))
	case SYS_WRITE:
		return syscall.Write(fd, bytesAt(b, c))
	case SYS_PREAD64:
		return syscall.Pread(fd, bytesAt(b, c), int64(d))
	case SYS_PWRITE64:
		return syscall.Pwrite(fd, bytesAt(b, c), int64(d))
	case SYS_FTRUNCATE:
		return 0, syscall.Ftruncate(fd, int64(b))
	case SYS_FSYNC, SYS_FDATASYNC:
		return 0, syscall.Fsync(fd)
	case SYS_FCHMOD:
		return 0, syscall.Fchmod(fd, uint32(b))
	case SYS_FSTAT:
		return 0, stat(syscall.Fstat, fd, at[status](b))
	case SYS_FCNTL:
		return 0, fcntl(b, c)
	case SYS_MMAP:
		start, err := MmapPtr(int(int32(e)), 0, nil, b, int(c), int(d))
		return int(uintptr(start)), err
	case SYS_MUNMAP:
		return 0, MunmapPtr(unsafe.Pointer(a), b)
	case SYS_MADVISE:
		return 0, Madvise(bytesAt(a, b), int(c))
	case SYS_NANOSLEEP:
		at[timespec](a).sleep()
		return 0, nil
	case SYS_CLOCK_GETTIME:
		return 0, readClock(a, at[timespec](b))
	case SYS_GETPID:
		return syscall.Getpid(), nil
	case SYS_GETEUID:
		return syscall.Geteuid(), nil
	}
	syscall.ShoalUnsupported("the system call " + strconv.Itoa(int(number)) + " of Linux on riscv64")
	return 0, syscall.ENOSYS
}

func at[T any](address uintptr) *T { return (*T)(unsafe.Pointer(address)) }

func bytesAt(address, length uintptr) []byte { return unsafe.Slice(at[byte](address), length) }

func stringAt(address uintptr) string {
	var length uintptr
	for *at[byte](address + length) != 0 {
		length++
	}
	return string(bytesAt(address, length))
}
