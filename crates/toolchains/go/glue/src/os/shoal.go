package os

import (
	// Every component needs the exports, and only the standard library can import their package.
	_ "internal/shoal"
	"syscall"
)

// Programs rely on their name, which a host need not pass. This runs after proc.go has set Args.
func init() {
	if len(Args) == 0 {
		Args = []string{"app"}
	}
}

func executable() (string, error) { return syscall.ShoalExecutable, nil }

func Exit(code int) {
	if code != 0 {
		syscall.ShoalPrintHint()
	}
	native_Exit(code)
}

func Pipe() (r *File, w *File, err error) {
	syscall.ShoalRefuse("call os.Pipe", "use io.Pipe; a program that starts processes belongs behind an `upstream`")
	return native_Pipe()
}

// The word marks a database in a temporary file or directory as disposable, whatever the pattern of its name is.
func nextRandom() string {
	return "_tmp" + native_nextRandom()
}
