package syscall

import "internal/stringslite"

// Programs often discard errors, so the log names each refused call. The node logs what `egress.allow` refuses.

const (
	// Names may come from requests. These limits keep them from filling the log or the memory.
	shoalRefusalsPerRemedyMax = 10
	shoalActionBytesMax       = 200

	shoalProcessRemedy = "a program that starts processes belongs behind an `upstream`"
	shoalSystemRemedy  = "a program that needs this part of the operating system belongs behind an `upstream`"
)

// The problems that have been logged, by their remedy.
var shoalRefusals map[string][]string

// A shoalRefusal matches errors.ErrUnsupported.
type shoalRefusal struct{ action, remedy string }

func (r shoalRefusal) Error() string { return "a sandbox cannot " + r.action + ": " + r.remedy }

func (shoalRefusal) Unwrap() error { return ENOSYS }

// ShoalRefuse logs, once per sandbox, that an action is not possible. It returns the same text as an error.
func ShoalRefuse(action, remedy string) error {
	refusal := shoalRefusal{shoalPrintable(action), remedy}
	shoalWarn("a sandbox cannot "+refusal.action+": ", remedy)
	return refusal
}

// shoalWarn logs a problem with its remedy, once per sandbox.
func shoalWarn(problem, remedy string) {
	logged := shoalRefusals[remedy]
	isNew := len(logged) < shoalRefusalsPerRemedyMax
	for _, earlier := range logged {
		isNew = isNew && earlier != problem
	}
	if isNew {
		if shoalRefusals == nil {
			shoalRefusals = map[string][]string{}
		}
		shoalRefusals[remedy] = append(logged, problem)
		print("warning: " + problem + remedy + "\n")
		shoalNoteOutput = Stderr
	}
}

// shoalPrintable returns a copy that fits on one line of the log.
func shoalPrintable(name string) string {
	text := []byte(name[:min(len(name), shoalActionBytesMax)])
	for index, letter := range text {
		if letter < ' ' {
			text[index] = '?'
		}
	}
	return string(text)
}

// ShoalUnsupported refuses a function. The build calls it in place of code that does not compile for wasip1.
func ShoalUnsupported(function string) error { return ShoalRefuse("call "+function, shoalSystemRemedy) }

// ShoalRefuseProcess refuses to run a program.
func ShoalRefuseProcess(name string) error { return ShoalRefuse("run "+name, shoalProcessRemedy) }

// shoalRefuseWrite logs the error of creating or changing a path outside of /tmp and the mounts, and returns it. The CLI reads the line.
func shoalRefuseWrite(fd int32, path *byte, length size, errno Errno) Errno {
	if errno != EPERM && errno != EROFS && errno != EXDEV {
		return errno
	}
	name := stringslite.TrimSuffix(shoalAbsoluteNameOf(fd, path, length), "/")
	shoalNoteUnwritable(name)
	shoalWarn("E0320: a write to "+shoalPrintable(name)+" denied: the path is read-only; ", "to keep files there, mount a Volume")
	return errno
}

func StartProcess(name string, _ []string, _ *ProcAttr) (int, uintptr, error) {
	ShoalRefuseProcess(name)
	return 0, 0, ENOSYS
}

func Socket(_, _, _ int) (int, error) {
	ShoalUnsupported("syscall.Socket")
	return 0, ENOSYS
}

func Syscall(_, _, _, _ uintptr) (uintptr, uintptr, Errno) {
	ShoalUnsupported("syscall.Syscall")
	return 0, 0, ENOSYS
}

func Syscall6(trap, _, _, _, _, _, _ uintptr) (uintptr, uintptr, Errno) {
	return Syscall(trap, 0, 0, 0)
}

func RawSyscall(trap, _, _, _ uintptr) (uintptr, uintptr, Errno) { return Syscall(trap, 0, 0, 0) }

func RawSyscall6(trap, _, _, _, _, _, _ uintptr) (uintptr, uintptr, Errno) {
	return Syscall(trap, 0, 0, 0)
}

func Link(_, _ string) error { return shoalRefuseLinks() }

func Symlink(_, _ string) error { return shoalRefuseLinks() }

func shoalRefuseLinks() error {
	ShoalRefuse("create links", "a program that needs links between files belongs behind an `upstream`")
	return ENOSYS
}
