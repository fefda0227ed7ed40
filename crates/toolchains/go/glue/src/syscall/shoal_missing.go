package syscall

import (
	"internal/stringslite"
	"runtime"
)

// A project's file that `files` omits exists natively, so the program's own error does not reveal the cause. A program
// that fails while it starts is therefore followed by a hint. Many files are optional, so a miss alone logs nothing.

// Libraries for configuration try dozens of names.
const shoalMissingPathsMax = 3

var (
	// The latest paths below /app that the program did not find.
	shoalMissingPaths []string
	shoalHasStarted   bool
	// The node reports standard output only if standard error is empty, so the hint follows the program's last line.
	shoalLastOutput = Stderr
)

// shoalNoteMissing records the result of a lookup outside of /tmp, and returns it.
func shoalNoteMissing(fd int32, path *byte, length size, errno Errno) Errno {
	if errno != ENOENT || shoalHasStarted {
		return errno
	}
	name := shoalPrintable(stringslite.TrimSuffix(shoalNameOf(fd, path, length), "/"))
	if !stringslite.HasPrefix(name+"/", "/app/") {
		return errno
	}
	var paths []string
	list := ""
	for _, earlier := range shoalMissingPaths {
		if earlier != name {
			paths = append(paths, earlier)
		}
	}
	paths = paths[max(len(paths)+1-shoalMissingPathsMax, 0):]
	for _, earlier := range paths {
		list += earlier + ", "
	}
	shoalMissingPaths = append(paths, name)
	runtime.ShoalHint = "hint: the program did not find " + list + name + "; a sandbox has only the `files` that its manifest lists\n"
	return errno
}

func shoalForgetMissing() { shoalMissingPaths, runtime.ShoalHint = nil, "" }

// ShoalEndStartup ends the recording, because later paths may come from requests.
func ShoalEndStartup() {
	shoalHasStarted = true
	shoalForgetMissing()
}

// ShoalPrintHint must be called before the program exits with a failure.
func ShoalPrintHint() {
	if runtime.ShoalHint != "" {
		native_Write(shoalLastOutput, []byte(runtime.ShoalHint))
	}
}
