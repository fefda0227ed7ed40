package main

import "go/types"

// linux type-checks packages as a native build sees them.
type linux struct {
	catalog *catalog
	loaded  map[string]*types.Package
}

func newLinux(target string) (*linux, error) {
	catalog, err := newCatalog(target, []string{"GOOS=linux", "GOARCH=amd64"})
	return &linux{catalog, map[string]*types.Package{"unsafe": types.Unsafe}}, err
}

// compiles distinguishes what wasip1 lacks from a mistake in the program.
func (l *linux) compiles(path string) bool {
	result, err := l.check(path, types.Config{})
	return err == nil && len(result.files) > 0 && len(result.errors) == 0
}

// declarations returns a package without checking its functions.
func (l *linux) declarations(path string) (*types.Package, error) {
	if known := l.loaded[path]; known != nil {
		return known, nil
	}
	// An import cycle finds this empty package.
	l.loaded[path] = types.NewPackage(path, "")
	result, err := l.check(path, types.Config{IgnoreFuncBodies: true})
	if err != nil {
		return nil, err
	}
	l.loaded[path] = result.types
	return result.types, nil
}

func (l *linux) check(path string, config types.Config) (*checked, error) {
	listed, err := l.catalog.find(path)
	if err != nil {
		return nil, err
	}
	sources, err := listed.read(listed.GoFiles)
	if err != nil {
		return nil, err
	}
	config.Importer = importerFunc(func(path string) (*types.Package, error) { return l.declarations(listed.resolve(path)) })
	return check(path, sources, config)
}
