package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// A listing is what `go list` says about a package.
type listing struct {
	ImportPath     string
	Name           string
	Dir            string
	Standard       bool
	GoFiles        []string
	IgnoredGoFiles []string
	SFiles         []string
	Deps           []string
	ImportMap      map[string]string
	Module         *module
	Error          *struct{ Err string }
	// The compiled package. Empty if the package or one of its dependencies does not compile.
	Export string
}

type module struct {
	Path    string
	Version string
	Dir     string
	GoMod   string
	Main    bool
}

const listingFields = "ImportPath,Name,Dir,Standard,GoFiles,IgnoredGoFiles,SFiles,Deps,ImportMap,Module,Error,Export"

// A catalog lists packages for one platform.
type catalog struct {
	environment []string
	flags       []string
	packages    map[string]*listing
	program     *listing
}

func newCatalog(target string, environment []string, flags ...string) (*catalog, error) {
	c := &catalog{environment: environment, flags: flags, packages: map[string]*listing{}}
	var err error
	c.program, err = c.find(target)
	return c, err
}

func (c *catalog) find(path string) (*listing, error) {
	if known := c.packages[path]; known != nil {
		return known, nil
	}
	words := slices.Concat([]string{"list", "-e", "-deps", "-buildvcs=false", "-json=" + listingFields}, c.flags, []string{"--", path})
	output, err := runGo(c.environment, words...)
	if err != nil {
		return nil, err
	}
	// A package comes after its dependencies.
	var last *listing
	for decoder := json.NewDecoder(bytes.NewReader(output)); decoder.More(); {
		last = new(listing)
		if err := decoder.Decode(last); err != nil {
			return nil, fmt.Errorf("reading the list of packages: %w", err)
		}
		c.packages[last.ImportPath] = last
	}
	if last == nil {
		return nil, fmt.Errorf("there is no package %s", path)
	}
	return last, nil
}

// resolve returns the full path of an import, which differs below a vendor directory of GOROOT or GOPATH.
func (l *listing) resolve(path string) string {
	if full := l.ImportMap[path]; full != "" {
		return full
	}
	return path
}

func (l *listing) displayName() string {
	if l.Name == "main" {
		return "the main package"
	}
	return l.ImportPath
}

// isOwn reports whether the user may be editing the package.
func (l *listing) isOwn() bool { return l.Module == nil || l.Module.Main }

func (l *listing) read(names []string) ([]source, error) {
	var sources []source
	for _, name := range names {
		path := filepath.Join(l.Dir, name)
		// The standard library is read only for Linux, where the patches do not apply.
		if !l.Standard {
			path = actualPath(path)
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		sources = append(sources, source{name, string(text)})
	}
	return sources, nil
}

func runGo(environment []string, words ...string) ([]byte, error) {
	var complaints strings.Builder
	command := exec.Command(filepath.Join(os.Getenv("GOROOT"), "bin", "go"), words...)
	command.Env, command.Stderr = append(os.Environ(), environment...), &complaints
	output, err := command.Output()
	if err != nil {
		return nil, fmt.Errorf("`go %s` failed (%w): %s", words[0], err, complaints.String())
	}
	return output, nil
}
