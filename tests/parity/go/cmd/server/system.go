package main

import (
	"bytes"
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/signal"
	"path/filepath"
	"time"
)

// Before any function runs.
var tokyo, tokyoError = time.LoadLocation("Asia/Tokyo")

func init() {
	probes["settings"] = func(context.Context) (any, error) { return fmt.Sprint(secret, os.Args[1:]), nil }
	probes["hash"] = func(context.Context) (any, error) {
		return pbkdf2.Key(sha256.New, "password", []byte("salt"), 4096, 32)
	}
	probes["zones"] = func(context.Context) (any, error) {
		moment := time.Date(2026, 3, 31, 23, 30, 0, 0, time.UTC)
		return fmt.Sprint(moment.In(tokyo), moment.Local()), tokyoError
	}
	probes["timers"] = func(ctx context.Context) (any, error) {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		defer cancel()
		ticker := time.NewTicker(time.Millisecond)
		defer ticker.Stop()
		<-ticker.C
		<-ctx.Done()
		return ctx.Err(), nil
	}
	probes["signals"] = func(context.Context) (any, error) {
		signals := make(chan os.Signal, 1)
		signal.Notify(signals, os.Interrupt)
		signal.Stop(signals)
		return len(signals), nil
	}
	probes["temporary"] = temporary
}

func temporary(context.Context) (any, error) {
	directory, err := os.MkdirTemp("", "probe")
	if err != nil {
		return nil, err
	}
	first, second := filepath.Join(directory, "first"), filepath.Join(directory, "a/b/second")
	err = errors.Join(
		os.MkdirAll(filepath.Dir(second), 0o700),
		os.WriteFile(first, bytes.Repeat([]byte("abc"), 50_000), 0o600),
		os.Truncate(first, 40_000),
		os.Rename(first, second),
	)
	if file, err := os.OpenFile(second, os.O_WRONLY, 0); err == nil {
		file.WriteAt([]byte("after a hole"), 100_000)
		file.Close()
	}
	content, _ := os.ReadFile(second)
	names, _ := fs.Glob(os.DirFS(directory), "*/*/*")
	isKept := os.Remove(directory) != nil
	err = errors.Join(err, os.RemoveAll(directory))
	_, gone := os.Stat(directory)
	_, missing := os.Open("missing")
	return fmt.Sprintf("%x %v %v %v %v", sha256.Sum256(content), names, isKept, os.IsNotExist(gone), os.IsNotExist(missing)), err
}
