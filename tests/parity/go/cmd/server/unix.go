// Neither this file nor its imports compile for wasip1 unless the build adapts them.

package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"github.com/lib/pq"
	"github.com/sirupsen/logrus"
	"golang.org/x/sys/unix"
)

func init() {
	probes["lib-pq"] = func(ctx context.Context) (any, error) {
		pool, _ := sql.Open("postgres", "postgres://shoal:secret@"+os.Getenv("DATABASE")+"/postgres?sslmode=verify-full")
		defer pool.Close()
		var numbers []int64
		err := pool.QueryRowContext(ctx, "SELECT $1::int[] || 3", pq.Array([]int{1, 2})).Scan(pq.Array(&numbers))
		return numbers, err
	}
	probes["logrus"] = func(context.Context) (any, error) {
		var line strings.Builder
		logger := logrus.New()
		logger.Out, logger.Formatter = &line, &logrus.TextFormatter{DisableTimestamp: true}
		logger.WithField("order", 7).Warn("late")
		return line.String(), nil
	}
	probes["unix"] = func(context.Context) (any, error) {
		_, err := os.Open("/tmp/no such directory/file")
		isSame := unix.SIGTERM == syscall.SIGTERM && unix.EWOULDBLOCK == syscall.EAGAIN && unix.Getpid() == os.Getpid()
		return fmt.Sprint(errors.Is(err, unix.ENOENT), isSame, detach(false)), nil
	}
}

// detach has a branch with a field that wasip1 lacks.
func detach(isWanted bool) error {
	command := new(exec.Cmd)
	if isWanted {
		command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	}
	return nil
}

// discardErrors makes each refused call twice.
func discardErrors() {
	for range 2 {
		exec.Command("git", "status").Run()
		exec.Command("/bin/true").Output()
		os.WriteFile("server.log", nil, 0o600)
		os.MkdirAll("/data", 0o700)
		os.Symlink("/tmp/a", "/tmp/b")
		net.Dial("udp", "127.0.0.1:8125")
		net.ListenPacket("udp", "127.0.0.1:5353")
		net.Listen("tcp", ":9090")
		syscall.Flock(0, syscall.LOCK_EX)
		unix.Mlock(nil)
		detach(true)
	}
	fmt.Println("unsupported:", errors.Is(detach(true), errors.ErrUnsupported), unix.Mlock(nil) == unix.ENOSYS)
}
