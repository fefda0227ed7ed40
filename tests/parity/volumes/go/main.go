// The tasks that tests/cluster/tests/serving/guests/volumes.rs runs. A task fails with a panic.
package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

const data, media = "/app/data", "/srv/www/media"

func main() {
	tasks := map[string]func(){"compare": compare, "mounts": mounts, "fill": fill, "write": write, "read": read,
		"browse": browse, "untouched": untouched, "edit": edit, "edited": edited}
	for _, name := range os.Args[1:] {
		tasks[name]()
		fmt.Println(name, "passed")
	}
}

func expect(actual any, expected string) {
	if fmt.Sprint(actual) != expected {
		panic(fmt.Sprintf("%v instead of %v", actual, expected))
	}
}

func compare() {
	inMemory, inVolume := results("/tmp/scratch"), results(data)
	var differences []string
	for index, expected := range inMemory {
		if inVolume[index] != expected {
			differences = append(differences, inVolume[index]+" differs from "+expected)
		}
	}
	expect(differences, "[]")
}

func mounts() {
	expect([]any{list("/"), list("/app"), list("/srv"), list("/srv/www")}, "[[app/ srv/] [data/] [app.yaml www/] [media/]]")
	resolved, err := filepath.EvalSymlinks(media)
	expect([]any{resolved, err, os.MkdirAll(media, 0o700)}, "["+media+" <nil> <nil>]")
	for _, outside := range []string{"/app/database", "/app/data/../x", "/srv/www/x", "/app/x", "/missing/app.db"} {
		expect(os.WriteFile(outside, nil, 0o600) != nil, "true")
	}
	expect([]bool{os.IsExist(os.Mkdir("/srv", 0o700)), os.IsNotExist(os.Remove("/srv/gone"))}, "[true true]")
	expect(cause(os.WriteFile("data/\xff", nil, 0o600)), "EILSEQ")
	must(os.WriteFile("/tmp/upload", []byte("photo"), 0o600))
	expect(cause(os.Rename("/tmp/upload", "data/upload")), "EXDEV")
	must(os.WriteFile("data/upload", []byte("photo"), 0o600))
	must(os.Rename("data/upload", media+"/photo"))
	content, err := fs.ReadFile(check(os.OpenRoot("/srv")).FS(), "www/media/photo")
	expect([]any{string(content), err, list(data)}, "[photo <nil> []]")
}

func fill() {
	expect(cause(os.WriteFile("data/large", make([]byte, 9<<20), 0o600)), "ENOSPC")
	must(os.Remove("data/large"))
}

// write neither closes nor flushes its file.
func write() {
	check(check(os.Create("data/notes")).WriteString("kept"))
}

func read() {
	expect([]string{text("data/notes"), text(media + "/photo")}, "[kept photo]")
}

func browse() {
	expect([]any{list("site"), text("site/index.html")}, "[[data/ db.json index.html log.txt] packaged]")
	must(os.Chmod("site/index.html", 0o600))
	for _, err := range []error{os.Remove("site/index.html"), os.Rename("site/data", "other")} {
		expect(errors.Is(err, syscall.EROFS), "true")
	}
}

func untouched() {
	expect(list("/project"), "[]")
}

func edit() {
	check(check(os.OpenFile("site/log.txt", os.O_WRONLY|os.O_APPEND, 0)).WriteString(" and more"))
	must(os.WriteFile("site/index.html", []byte("new"), 0o600))
	must(os.WriteFile("site/data/next", []byte("renamed"), 0o600))
	must(os.Rename("site/data/next", "site/db.json"))
	must(os.WriteFile("site/data/app.db", nil, 0o600))
}

func edited() {
	expect([]string{text("site/log.txt"), text("site/index.html"), text("site/db.json")}, "[packaged and more new renamed]")
	expect([]any{list("site"), list("site/data")}, "[[data/ db.json index.html log.txt] [app.db seed.txt]]")
}
