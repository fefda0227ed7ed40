package exec

import "syscall"

// Start fails before it opens /dev/null or a pipe, whose errors would hide the cause.
func (c *Cmd) Start() error {
	refusal := syscall.ShoalRefuseProcess(c.Path)
	if c.Err == nil {
		c.Err = &Error{c.Path, refusal}
	}
	return c.native_Start()
}

// shoalNotFound is the result of each search in PATH. Programs compare it with ErrNotFound.
func shoalNotFound(file string) error {
	syscall.ShoalRefuseProcess(file)
	return &Error{file, ErrNotFound}
}
