// Package libc stands in for modernc.org/libc. Like that package, it has files only for Linux, and maps memory while it
// is initialized.
package libc

import "syscall"

const ENOENT, EEXIST, ENODEV, EINVAL, EROFS, ENOSYS = 2, 17, 19, 22, 30, 38

// Scratch is a page of memory.
var Scratch uintptr

func init() {
	start, _, err := syscall.Syscall6(syscall.SYS_MMAP, 0, 1<<16, 3, syscall.MAP_PRIVATE|syscall.MAP_ANON, ^uintptr(0), 0)
	if err != 0 {
		panic("no memory was mapped")
	}
	Scratch = start
}

// Patch is for the `init` of a driver.
func Patch() { Call(syscall.SYS_GETPID) }

// Call returns the result of a system call, or its negated error number.
func Call(number uintptr, arguments ...uintptr) int {
	a := append(arguments, 0, 0, 0, 0, 0, 0)
	result, _, err := syscall.Syscall6(number, a[0], a[1], a[2], a[3], a[4], a[5])
	if err != 0 {
		return int(-err)
	}
	return int(result)
}

func AtomicLoadNInt32(value *int32) int32 { return *value }

func X__secs_to_zone(tls *int, seconds int64, local int32, isDST, offset, opposite, name uintptr) {}
