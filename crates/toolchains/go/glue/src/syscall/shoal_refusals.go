package syscall

// Programs often discard errors, so the log names each refused call. The node logs what `egress.allow` refuses.

const (
	// Names may come from requests. These limits keep them from filling the log or the memory.
	shoalRefusalsPerRemedyMax = 10
	shoalActionBytesMax       = 200

	shoalProcessRemedy = "a program that starts processes belongs behind an `upstream`"
	shoalDiskRemedy    = "only /tmp is writable, and it ends with the sandbox; to keep files, add their directory to the `paths` of a `volume`"
	shoalSystemRemedy  = "a program that needs this part of the operating system belongs behind an `upstream`"
)

// The actions that have been logged, by their remedy.
var shoalRefusals map[string][]string

// A shoalRefusal matches errors.ErrUnsupported.
type shoalRefusal struct{ action, remedy string }

func (r shoalRefusal) Error() string { return "a sandbox cannot " + r.action + ": " + r.remedy }

func (shoalRefusal) Unwrap() error { return ENOSYS }

// ShoalRefuse logs, once per sandbox, that an action is not possible. It returns the same text as an error.
func ShoalRefuse(action, remedy string) error {
	refusal := shoalRefusal{shoalPrintable(action), remedy}
	logged := shoalRefusals[remedy]
	isNew := len(logged) < shoalRefusalsPerRemedyMax
	for _, earlier := range logged {
		isNew = isNew && earlier != refusal.action
	}
	if isNew {
		if shoalRefusals == nil {
			shoalRefusals = map[string][]string{}
		}
		shoalRefusals[remedy] = append(logged, refusal.action)
		print("warning: " + refusal.Error() + "\n")
		shoalNoteOutput = Stderr
	}
	return refusal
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

// shoalRefuseWrite logs an error of changing a path outside of /tmp, and returns it.
func shoalRefuseWrite(fd int32, path *byte, length size, errno Errno) Errno {
	if errno == 0 || errno == EEXIST {
		return errno
	}
	name := shoalNameOf(fd, path, length)
	shoalNoteUnwritable(name)
	ShoalRefuse("write to "+name, shoalDiskRemedy)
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
