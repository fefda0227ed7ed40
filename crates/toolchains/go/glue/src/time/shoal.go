package time

import (
	"syscall"
	_ "time/tzdata" // A sandbox has no files of time zones.
)

// initLocal reads TZ as Go does on Linux.
func initLocal() {
	name, isSet := syscall.Getenv("TZ")
	if !isSet {
		native_initLocal()
		return
	}
	if name != "" && name[0] == ':' {
		name = name[1:]
	}
	if zone, err := loadLocation(name, nil); err == nil {
		localLoc = *zone
		return
	}
	localLoc.name = "UTC"
}
