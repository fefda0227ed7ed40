package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

type report func(...any)

// results runs file operations whose results must not depend on the directory.
func results(parent string) (found []string) {
	directory := check(os.MkdirTemp(parent, ""))
	must(os.Chdir(directory))
	for index, probe := range []func(report){contents, descriptors, names, failures} {
		probe(func(values ...any) { found = append(found, fmt.Sprint(index, values)) })
	}
	must(os.Chdir("/app"))
	must(os.RemoveAll(directory))
	return append(found, fmt.Sprint(list(parent)))
}

func contents(note report) {
	const name = "grüße.txt"
	must(os.WriteFile(name, []byte("first\n"), 0o600))
	appending, changing := check(os.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0)), check(os.OpenFile(name, os.O_RDWR, 0))
	check(appending.WriteString("second\n"))
	check(changing.WriteString("F"))
	note(string(check(io.ReadAll(changing))), appending.Close(), changing.Close(), text(name))
	large := bytes.Repeat([]byte("0123456789"), 250_000)
	must(os.WriteFile("large", large, 0o600))
	note(text("large") == string(large), os.Truncate("large", 3), os.Truncate("large", 5), []byte(text("large")))
	must(errors.Join(os.Chtimes(name, time.Time{}, time.Unix(1e9, 5e8)), os.Chmod(name, 0o640), os.Chown(name, 1, 1)))
	status := check(os.Stat(name))
	note(status.ModTime().UnixMilli(), status.Size(), status.Mode())
}

func descriptors(note report) {
	file := check(os.OpenFile("sparse", os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600))
	note(check(file.WriteAt([]byte("end"), 5000)), check(file.WriteString("ab")), check(file.Seek(0, io.SeekCurrent)))
	note(os.SameFile(check(file.Stat()), check(os.Stat("sparse"))), os.SameFile(check(file.Stat()), check(os.Stat("large"))))
	must(errors.Join(os.Remove("sparse"), file.Sync()))
	note(check(file.Seek(-4, io.SeekEnd)), check(io.ReadAll(file)), check(file.WriteString("!")), check(file.Stat()).Size(), file.Close())
	directory := check(os.Open("."))
	note(directory.Sync(), directory.Close())
}

func names(note report) {
	must(errors.Join(os.MkdirAll("a/b/c", 0o700), os.WriteFile("a/b/../one", []byte("1"), 0o600), os.WriteFile("a/two", nil, 0o600)))
	must(errors.Join(os.Rename("a/one", "a/two"), os.Rename("a/b", "a/moved"), os.CopyFS("twin", os.DirFS("a"))))
	must(filepath.WalkDir("twin", func(path string, entry fs.DirEntry, err error) error {
		note(path, entry.IsDir())
		return err
	}))
	// They do not fit into one call of fd_readdir.
	for number := range 400 {
		must(os.WriteFile("twin/"+strconv.Itoa(number), nil, 0o600))
	}
	note(text("twin/two"), len(list("twin")), os.RemoveAll("twin"), list("."))
}

func failures(note report) {
	open := func(name string, flags int) error { return second(os.OpenFile(name, flags, 0o600)) }
	for _, err := range []error{
		open("missing", os.O_RDONLY), open("missing/file", os.O_CREATE|os.O_WRONLY), open("large/file", os.O_CREATE|os.O_WRONLY),
		open("large", os.O_CREATE|os.O_EXCL|os.O_WRONLY), open("a", os.O_WRONLY), second(os.ReadFile("a")), second(os.ReadDir("large")),
		os.Mkdir("a", 0o700), os.Remove("a"), os.Remove("missing"), os.Rename("a", "a/moved/inner"), os.Rename("a", "large"),
		os.Rename("missing", "other"), second(check(os.Open("large")).WriteString("x")),
	} {
		note(cause(err))
	}
}

var errorNames = map[syscall.Errno]string{syscall.EILSEQ: "EILSEQ", syscall.ENOSPC: "ENOSPC", syscall.EXDEV: "EXDEV"}

func cause(err error) string {
	var number syscall.Errno
	if errors.As(err, &number) && errorNames[number] != "" {
		return errorNames[number]
	}
	return fmt.Sprint(err)
}

func list(directory string) (names []string) {
	for _, entry := range check(os.ReadDir(directory)) {
		names = append(names, entry.Name()+map[bool]string{true: "/"}[entry.IsDir()])
	}
	return names
}

func text(name string) string { return string(check(os.ReadFile(name))) }

func second[T any](_ T, err error) error { return err }

func check[T any](value T, err error) T {
	must(err)
	return value
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
