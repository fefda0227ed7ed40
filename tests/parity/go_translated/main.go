// This program makes the system calls of SQLite, with the numbers and structures of Linux on riscv64.
package main

import (
	"os"
	"time"
	"unsafe"

	"modernc.org/libc"
)

const (
	fcntl, unlinkat, ftruncate, faccessat, openat, closeFile = 25, 35, 46, 48, 56, 57
	read, pread, pwrite, fstatat, fstat, fsync               = 63, 67, 68, 79, 80, 82
	nanosleep, clockGettime, munmap, clone, mmap             = 101, 113, 215, 220, 222

	workingDirectory  = ^uintptr(99)
	createNew         = 0o302
	shared, anonymous = 1, 0x22
	page              = 1 << 16
)

func init() { libc.Patch() }

func main() {
	if err := run(); err != nil {
		println("started without SQLite:", err.Error())
	}
}

func run() error {
	buffer := libc.Scratch
	expect("a database in /tmp", int(create("/tmp/audit_log.db")), -libc.EROFS)
	made, _ := os.MkdirTemp("", "export")
	checkFiles(buffer, made)
	checkFiles(buffer, "/tmp/scratch")
	checkFiles(buffer, "/data")
	checkEarlierRun(buffer)
	checkLocks(buffer)
	checkMappings()
	checkRandomness(buffer)
	checkTime(buffer)
	expect("an unknown call", libc.Call(clone), -libc.ENOSYS)
	println("all calls work")
	return nil
}

func checkFiles(buffer uintptr, directory string) {
	name := directory + "/a.db"
	fd := create(name)
	expect("a second creation", int(create(name)), -libc.EEXIST)
	expect("pwrite", libc.Call(pwrite, fd, text("abcd"), 4, 100), 4)
	expect("ftruncate", libc.Call(ftruncate, fd, 103), 0)
	expect("fsync", libc.Call(fsync, fd), 0)
	expect("pread", libc.Call(pread, fd, buffer, 10, 101), 2)
	expect("the content", string(at[[2]byte](buffer)[:]), "bc")
	expect("fstat", libc.Call(fstat, fd, buffer), 0)
	expect("the type", *at[uint32](buffer + 16)>>12, 0o10)
	expect("the links", *at[uint32](buffer + 20), 1)
	expect("the size", *at[int64](buffer + 48), 103)
	inode := *at[uint64](buffer + 8)
	expect("fstatat", libc.Call(fstatat, workingDirectory, text(directory), buffer), 0)
	expect("the type of a directory", *at[uint32](buffer + 16)>>12, 0o4)
	expect("a shared inode", *at[uint64](buffer + 8) == inode, false)
	expect("close", libc.Call(closeFile, fd), 0)
	expect("unlinkat", libc.Call(unlinkat, workingDirectory, text(name)), 0)
	expect("faccessat", libc.Call(faccessat, workingDirectory, text(name)), -libc.ENOENT)
}

// checkEarlierRun reads the page that an earlier sandbox has written to the Volume, without closing or flushing its file.
func checkEarlierRun(buffer uintptr) {
	const readOrCreate = 0o102
	fd := uintptr(libc.Call(openat, workingDirectory, text("/data/kept.db"), readOrCreate, 0o600))
	if libc.Call(pread, fd, buffer, 4, 4096) == 4 {
		println("an earlier run has written:", string(at[[4]byte](buffer)[:]))
	}
	expect("pwrite", libc.Call(pwrite, fd, text("page"), 4, 4096), 4)
}

func checkLocks(buffer uintptr) {
	const getLock, setLock, setOFDLock, exclusive, unlocked = 5, 6, 37, 1, 2
	fd := create("/tmp/scratch/locked.db")
	*at[[4]int64](buffer) = [4]int64{exclusive}
	expect("an OFD lock", libc.Call(fcntl, fd, setOFDLock, buffer), -libc.EINVAL)
	expect("F_SETLK", libc.Call(fcntl, fd, setLock, buffer), 0)
	expect("F_GETLK", libc.Call(fcntl, fd, getLock, buffer), 0)
	expect("the lock of another process", *at[int16](buffer), unlocked)
}

func checkMappings() {
	mapFile := func(name string) int {
		fd := create(name)
		defer libc.Call(closeFile, fd)
		return min(libc.Call(mmap, 0, page, 3, shared, fd), 0)
	}
	create("/tmp/scratch/b.db-wal")
	expect("mapping a WAL index", mapFile("/tmp/scratch/b.db-shm"), 0)
	expect("mapping a database", mapFile("/tmp/scratch/b.db"), -libc.ENODEV)
	expect("mapping a database with a misleading name", mapFile("/tmp/scratch/c-shm"), -libc.ENODEV)
	// The sum exceeds the memory limit. The allocator unmaps parts of a mapping.
	for range 200 {
		start := uintptr(libc.Call(mmap, 0, 16*page, 3, anonymous))
		expect("the alignment", start%page, 0)
		expect("new memory", *at[byte](start + page), 0)
		*at[byte](start + page) = 1
		expect("munmap", libc.Call(munmap, start+page, 15*page)+libc.Call(munmap, start, page), 0)
	}
	// These 44 MiB fit only without holes.
	for range 700 {
		start := uintptr(libc.Call(mmap, 0, 2*page, 3, anonymous))
		expect("unmapping the second page", libc.Call(munmap, start+page, page), 0)
		expect("a page that is in use", *at[byte](start), 0)
		*at[byte](start) = 1
	}
}

func checkRandomness(buffer uintptr) {
	fd := uintptr(libc.Call(openat, workingDirectory, text("/dev/urandom")))
	*at[uint64](buffer) = 0
	expect("read", libc.Call(read, fd, buffer, 8), 8)
	expect("a seed of zero", *at[uint64](buffer) == 0, false)
}

func checkTime(buffer uintptr) {
	expect("clock_gettime", libc.Call(clockGettime, 0, buffer), 0)
	expect("a plausible year", time.Unix(*at[int64](buffer), 0).Year()/100, 20)
	for month, offset := range map[time.Month]int64{time.January: 3600, time.July: 7200} {
		libc.X__secs_to_zone(nil, time.Date(2026, month, 1, 0, 0, 0, 0, time.UTC).Unix(), 0, buffer, buffer+8, 0, buffer+16)
		expect("the offset of the zone", *at[int64](buffer + 8), offset)
	}
	// These loops end only if other goroutines run, as in a wait for a lock and in an endless query.
	var unlocked, interrupted int32
	go func() { unlocked = 1 }()
	for *at[[2]int64](buffer) = [2]int64{0, 1e6}; unlocked == 0; {
		expect("nanosleep", libc.Call(nanosleep, buffer), 0)
	}
	time.AfterFunc(time.Millisecond, func() { interrupted = 1 })
	for libc.AtomicLoadNInt32(&interrupted) == 0 {
	}
}

func create(path string) uintptr {
	return uintptr(libc.Call(openat, workingDirectory, text(path), createNew, 0o600))
}

// text returns a C string that is valid until the next call.
func text(content string) uintptr {
	address := libc.Scratch + page/2
	copy(at[[100]byte](address)[:], content+"\x00")
	return address
}

func at[T any](address uintptr) *T { return (*T)(unsafe.Pointer(address)) }

func expect[T comparable](what string, actual, expected T) {
	if actual != expected {
		println(actual, "instead of", expected)
		panic(what)
	}
}
