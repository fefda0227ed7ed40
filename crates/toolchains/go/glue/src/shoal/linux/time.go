package linux

import (
	"runtime"
	"syscall"
	"time"
	"unsafe"
)

// A query does a few milliseconds of work between two yields.
const checksPerYield = 1 << 13

var (
	checks uint
	// As C strings, which must never be collected.
	zoneNames = map[string]*byte{}
)

type timespec struct{ seconds, nanos int64 }

func timespecOf(nanos int64) timespec { return timespec{nanos / 1e9, nanos % 1e9} }

// sleep lets other goroutines run, among them the holder of the lock for which `busy_timeout` waits.
func (t timespec) sleep() { time.Sleep(time.Duration(t.seconds*1e9 + t.nanos)) }

func readClock(clock uintptr, result *timespec) error {
	const realtime, monotonic = 0, 1
	switch clock {
	case realtime:
		*result = timespecOf(time.Now().UnixNano())
	case monotonic:
		*result = timespecOf(runtime.ShoalNow())
	default:
		return syscall.EINVAL
	}
	return nil
}

// FindZone answers musl's __secs_to_zone for localtime, because a sandbox has no files of time zones. It reports whether
// it has answered.
func FindZone(_ any, seconds int64, isLocal int32, isDST, offset, oppositeOffset, name uintptr) bool {
	if isLocal != 0 || oppositeOffset != 0 {
		return false
	}
	moment := time.Unix(seconds, 0)
	zone, offsetSeconds := moment.Zone()
	if zoneNames[zone] == nil {
		zoneNames[zone] = &[]byte(zone + "\x00")[0]
	}
	*at[int32](isDST), *at[int64](offset), *at[uintptr](name) = 0, int64(offsetSeconds), uintptr(unsafe.Pointer(zoneNames[zone]))
	if moment.IsDST() {
		*at[int32](isDST) = 1
	}
	return true
}

// Yield runs other goroutines now and then. Without preemption, the deadline of a context could not interrupt a query.
func Yield() {
	if checks++; checks%checksPerYield == 0 {
		runtime.Gosched()
	}
}
