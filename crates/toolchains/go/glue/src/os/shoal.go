package os

// Every component needs the exports, and only the standard library can import their package.
import _ "internal/shoal"

// Programs rely on their name, which a host need not pass. This runs after proc.go has set Args.
func init() {
	if len(Args) == 0 {
		Args = []string{"app"}
	}
}
