package syscall

import (
	"internal/stringslite"
	"runtime"
)

// A project's file that `files` omits exists natively, so the program's own error does not reveal the cause. A program
// that fails while it starts is therefore followed by a hint. Many files are optional, so a miss alone logs nothing.

// Libraries for configuration try dozens of names.
const shoalMissingPathsMax = 3

// ShoalExecutable is the result of os.Executable. There is no such file, but programs look for their data in its directory.
const ShoalExecutable = "/app/app"

var (
	// The latest paths below /app that the program did not find.
	shoalMissingPaths []string
	// The latest path that the program could not write. os.MkdirAll looks for it again.
	shoalUnwritable string
	shoalHasStarted bool
	// The node reports standard output only if standard error is empty, so a note must not be the first line there.
	shoalNoteOutput = Stdout
)

// shoalNoteMissing records the result of a lookup outside of /tmp, and returns it.
func shoalNoteMissing(fd int32, path *byte, length size, errno Errno) Errno {
	if errno != ENOENT || shoalHasStarted {
		return errno
	}
	name := shoalPrintable(stringslite.TrimSuffix(shoalNameOf(fd, path, length), "/"))
	// Every program that imports protobuf tries to read its executable.
	if !stringslite.HasPrefix(name+"/", "/app/") || name == ShoalExecutable || name == shoalUnwritable {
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
	runtime.ShoalHint = "hint: the program did not find " + list + name + "; a sandbox has only the `files` of its manifest, and `from: .` omits hidden and private files\n"
	return errno
}

// shoalNoteUnwritable replaces the hint. A program looks for a path before it creates the path, and `files` would not help.
func shoalNoteUnwritable(name string) {
	if !shoalHasStarted {
		shoalMissingPaths, shoalUnwritable = nil, shoalPrintable(stringslite.TrimSuffix(name, "/"))
		runtime.ShoalHint = "hint: only /tmp is writable, and it ends with the sandbox; to keep files, mount a Volume\n"
	}
}

// ShoalEndStartup ends the recording, because later paths may come from requests.
func ShoalEndStartup() {
	shoalHasStarted, shoalMissingPaths, runtime.ShoalHint = true, nil, ""
}

// ShoalPrintHint must be called before the program exits with a failure.
func ShoalPrintHint() {
	if runtime.ShoalHint != "" {
		ShoalPrintNote(runtime.ShoalHint)
	}
}

// ShoalPrintNote logs a line about the start of the program, without hiding the program's own error.
func ShoalPrintNote(line string) { native_Write(shoalNoteOutput, []byte(line)) }
