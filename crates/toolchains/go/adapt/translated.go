package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/types"
	"maps"
	"slices"
	"strings"
)

const (
	libcPackage      = "modernc.org/libc"
	allocatorPackage = "modernc.org/memory"
	// Implements their system calls. It is in ../glue/src.
	layerPackage = "shoal/linux"
	layerImport  = "shoallinux"
)

// SQLite and musl as ccgo has translated them from C, and their allocator. They make raw system calls, even while they
// are initialized.
var translatedRoots = []string{libcPackage, allocatorPackage, "modernc.org/sqlite/lib", "modernc.org/sqlite/vec", "modernc.org/sqlite/vfs"}

// It has the word size and byte order of wasm, few system calls, and no assembly in these packages.
var translatedPlatform = platform{"Linux on riscv64", "linux", "riscv64"}

// Statements that are put at the start of functions of libc. Versions that are not based on musl lack these functions.
var prologues = map[string]string{
	"X__secs_to_zone": "if " + layerImport + ".FindZone(PARAMETERS) { return };",
	// SQLite's loops call it to check for an interrupt.
	"AtomicLoadNInt32": layerImport + ".Yield();",
}

func isTranslated(importPath string) bool {
	return slices.ContainsFunc(translatedRoots, func(root string) bool { return strings.HasPrefix(importPath+"/", root+"/") })
}

// adaptTranslated ports all of the translated packages, or none of them. Many products import SQLite, and never call it
// if another database is configured, so they must start with any version.
func (a *adapter) adaptTranslated(listed *listing) (*types.Package, error) {
	if a.portFailure != nil {
		return a.omitCode(listed)
	}
	result, err := a.port(listed)
	if err != nil {
		// The failure of a dependency is the cause.
		if a.portFailure == nil {
			a.portFailure, a.mustRepeat = fmt.Errorf("%s: %w", listed.ImportPath, err), true
		}
		return a.omitCode(listed)
	}
	a.changes[result.types] = change{listed: listed, sources: result.sources}
	return result.types, nil
}

// port uses the files for Linux, and connects them to the layer.
func (a *adapter) port(listed *listing) (*checked, error) {
	layer, err := a.load(layerPackage)
	if err != nil {
		return nil, err
	}
	sources, err := readSelection(listed, a.filesFor(listed, translatedPlatform))
	if err != nil {
		return nil, err
	}
	if len(sources) == 0 {
		return nil, errors.New("it has no files for " + translatedPlatform.name)
	}
	// Megabytes of functions need no check if they call only libc.
	result, err := check(listed.ImportPath, sources, types.Config{Importer: a.importerFor(listed), IgnoreFuncBodies: true})
	if err != nil {
		return nil, err
	}
	edits := redirectCalls(result, layer)
	if listed.ImportPath == libcPackage {
		added, err := addPrologues(result)
		if err != nil {
			return nil, err
		}
		edits = append(edits, added...)
	}
	if len(edits) > 0 {
		if result, err = a.check(listed, result.edited(edits)); err != nil {
			return nil, err
		}
	}
	return result, verifyPort(listed, result)
}

func verifyPort(listed *listing, result *checked) error {
	if len(result.errors) > 0 {
		return result.errors[0]
	}
	if missing := missingBodies(listed, result); len(missing) > 0 {
		return fmt.Errorf("%s is written in assembly", functionName(missing[0]))
	}
	// libc panics during its initialization if it cannot allocate.
	if refused := refusedCalls(result); listed.ImportPath == allocatorPackage && len(refused) > 0 {
		return fmt.Errorf("it calls %s", enumerate(refused))
	}
	return nil
}

// redirectCalls replaces the names of the shims by the same names of the layer.
func redirectCalls(in *checked, layer *types.Package) []edit {
	var edits []edit
	for _, file := range in.files {
		for _, spec := range file.Imports {
			if !isShim(strings.Trim(spec.Path.Value, `"`)) {
				continue
			}
			for node := range ast.Preorder(file) {
				selector, ok := node.(*ast.SelectorExpr)
				if !ok || in.textOf(selector.X) != importName(spec) {
					continue
				}
				name := selector.Sel.Name
				if layer.Scope().Lookup(name) == nil {
					if !strings.HasPrefix(name, "SYS_") {
						continue
					}
					// The shims have the numbers of amd64.
					name = "UnknownCall"
				}
				edits = append(edits, importLayer(file), edit{selector.Pos(), selector.End(), layerImport + "." + name})
			}
			// The import must stay used.
			edits = append(edits, edit{file.FileEnd, file.FileEnd, "\nvar _ " + importName(spec) + ".Errno\n"})
		}
	}
	return edits
}

func addPrologues(in *checked) ([]edit, error) {
	var edits []edit
	missing := maps.Clone(prologues)
	for _, file := range in.files {
		for _, declaration := range file.Decls {
			function, ok := declaration.(*ast.FuncDecl)
			if !ok || function.Body == nil || missing[functionName(function)] == "" {
				continue
			}
			var parameters []string
			for _, field := range function.Type.Params.List {
				for _, name := range field.Names {
					parameters = append(parameters, name.Name)
				}
			}
			text := strings.Replace(missing[functionName(function)], "PARAMETERS", strings.Join(parameters, ", "), 1)
			edits = append(edits, importLayer(file), edit{function.Body.Lbrace + 1, function.Body.Lbrace + 1, text})
			delete(missing, functionName(function))
		}
	}
	if len(missing) > 0 {
		return nil, fmt.Errorf("it lacks %s", enumerate(slices.Collect(maps.Keys(missing))))
	}
	return edits, nil
}

func importLayer(file *ast.File) edit {
	return edit{file.Name.End(), file.Name.End(), fmt.Sprintf("; import %s %q", layerImport, layerPackage)}
}
