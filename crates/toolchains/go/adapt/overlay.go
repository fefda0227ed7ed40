package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
)

// An overlay is the argument of `go build -overlay`.
//
// Go refuses to overlay its module cache. A changed module therefore moves to a directory that exists only in the
// overlay, and a `replace` directive, also only in the overlay, points there. Nothing is written to the project.
type overlay struct {
	// An empty value deletes the file.
	Replace map[string]string

	moduleCache string
	// go.work or go.mod, and the subcommand of Go that edits it.
	manifest, editor string
	// The new directories of modules, by their old ones.
	moved map[string]string
}

// The overlay of the build, which may add a file to the main package.
var initialFiles map[string]string

func actualPath(path string) string { return cmp.Or(initialFiles[path], path) }

func readOverlay(file string) (*overlay, error) {
	o := &overlay{moved: map[string]string{}}
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, o); err != nil {
		return nil, err
	}
	initialFiles = maps.Clone(o.Replace)
	if text, err = runGo(nil, "env", "-json", "GOMODCACHE", "GOWORK"); err != nil {
		return nil, err
	}
	var settings struct{ GOMODCACHE, GOWORK string }
	err = json.Unmarshal(text, &settings)
	o.moduleCache = filepath.Clean(settings.GOMODCACHE)
	if settings.GOWORK != "" && settings.GOWORK != "off" {
		o.manifest, o.editor = settings.GOWORK, "work"
	}
	return o, err
}

func (o *overlay) write(file string) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}
	return os.WriteFile(file, text, 0o600)
}

// add keeps the new files in the directory `scratch`.
func (o *overlay) add(change change, scratch string) error {
	directory := change.listed.Dir
	if module := change.listed.Module; module != nil && strings.HasPrefix(directory, o.moduleCache+string(filepath.Separator)) {
		if err := o.move(module, scratch); err != nil {
			return err
		}
		directory = o.moved[module.Dir] + strings.TrimPrefix(directory, module.Dir)
	}
	for _, name := range change.listed.GoFiles {
		o.Replace[filepath.Join(directory, name)] = ""
	}
	for _, source := range change.sources {
		path, original := filepath.Join(directory, source.name), filepath.Join(change.listed.Dir, source.name)
		if text, err := os.ReadFile(original); err == nil && string(text) == source.text {
			o.keep(path, original)
			continue
		}
		// Without the directive, the compiler's errors would name the temporary file.
		if err := o.put(path, "//line "+path+":1:1\n"+strings.TrimPrefix(source.text, "\ufeff"), scratch); err != nil {
			return err
		}
	}
	return nil
}

func (o *overlay) keep(path, original string) {
	if o.Replace[path] = original; path == original {
		delete(o.Replace, path)
	}
}

func (o *overlay) put(path, text, scratch string) error {
	directory, err := os.MkdirTemp(scratch, "adapted")
	if err != nil {
		return err
	}
	o.Replace[path] = filepath.Join(directory, filepath.Base(path))
	return os.WriteFile(o.Replace[path], []byte(text), 0o600)
}

func (o *overlay) move(module *module, scratch string) error {
	if o.moved[module.Dir] != "" {
		return nil
	}
	root, err := o.findManifest()
	if err != nil {
		return err
	}
	// The component records this path, so it must not depend on the machine.
	relative := "./.adapted/" + strings.ReplaceAll(module.Path, "/", "+")
	directory := filepath.Join(root, relative)
	o.moved[module.Dir] = directory
	err = filepath.WalkDir(module.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			o.Replace[directory+strings.TrimPrefix(path, module.Dir)] = path
		}
		return err
	})
	if err != nil {
		return err
	}
	// An old module has this file only in the download cache.
	o.Replace[filepath.Join(directory, "go.mod")] = module.GoMod
	current := cmp.Or(o.Replace[o.manifest], o.manifest)
	directive := fmt.Sprintf("-replace=%s@%s=%s", module.Path, module.Version, relative)
	text, err := runGo([]string{"GOFLAGS=-buildvcs=false"}, o.editor, "edit", "-print", directive, current)
	if err != nil {
		return err
	}
	return o.put(o.manifest, string(text), scratch)
}

// findManifest returns the directory to which the paths of `replace` directives are relative.
func (o *overlay) findManifest() (string, error) {
	if o.editor == "work" {
		return filepath.Dir(o.manifest), nil
	}
	text, err := runGo(nil, "list", "-m", "-json")
	if err != nil {
		return "", err
	}
	var main module
	if err := json.Unmarshal(text, &main); err != nil {
		return "", err
	}
	// -modfile in GOFLAGS may be relative.
	o.editor = "mod"
	o.manifest, err = filepath.Abs(main.GoMod)
	return main.Dir, err
}
