package main

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
)

// An adapter loads packages for wasip1, and changes those that do not compile.
type adapter struct {
	wasi     *catalog
	linux    *linux
	compiled types.Importer
	tags     []string
	// Names that other packages need from a package, and that its files for wasip1 lack.
	required map[string][]string
	// Why the packages that were translated from C cannot run.
	portFailure error
	// Set when `required` or `portFailure` changes.
	mustRepeat bool
	loaded     map[string]*types.Package
	changes    map[*types.Package]change
}

// A change replaces the files of a package.
type change struct {
	listed  *listing
	sources []source
	// For the user.
	summary string
}

func newAdapter(wasi *catalog, linux *linux) (*adapter, error) {
	tags, err := runGo(nil, "list", "-f", `{{join context.BuildTags " "}}`, "unsafe")
	open := func(path string) (io.ReadCloser, error) { return os.Open(wasi.packages[path].Export) }
	return &adapter{
		wasi:     wasi,
		linux:    linux,
		compiled: importer.ForCompiler(positions, "gc", open),
		tags:     strings.Fields(string(tags)),
		required: map[string][]string{},
	}, err
}

func (a *adapter) adaptProgram() (*types.Package, error) {
	for {
		a.loaded, a.changes = map[string]*types.Package{"unsafe": types.Unsafe}, map[*types.Package]change{}
		a.mustRepeat = false
		if program, err := a.load(a.wasi.program.ImportPath); err != nil || !a.mustRepeat {
			return program, err
		}
	}
}

// changesFor omits packages that only a rejected variant imports.
func (a *adapter) changesFor(user *types.Package, seen map[*types.Package]bool) []change {
	if seen[user] {
		return nil
	}
	seen[user] = true
	var changes []change
	for _, imported := range user.Imports() {
		changes = append(changes, a.changesFor(imported, seen)...)
	}
	if own, isChanged := a.changes[user]; isChanged {
		changes = append(changes, own)
	}
	return changes
}

func (a *adapter) load(path string) (*types.Package, error) {
	if known, isKnown := a.loaded[path]; known != nil {
		return known, nil
	} else if isKnown {
		return nil, fmt.Errorf("%s imports itself or has failed to load", path)
	}
	a.loaded[path] = nil
	listed, err := a.wasi.find(path)
	if err != nil {
		return nil, err
	}
	mayChange := func(path string) bool { return a.required[path] != nil || path == mysqlDriver }
	switch {
	case isShim(path):
		a.loaded[path], err = a.shim(listed)
	case listed.Export != "" && !mayChange(path) && !slices.ContainsFunc(listed.Deps, mayChange):
		a.loaded[path], err = a.compiled.Import(path)
	case listed.Standard || listed.Dir == "":
		err = fmt.Errorf("%s does not exist for wasip1", path)
	case isTranslated(path):
		a.loaded[path], err = a.adaptTranslated(listed)
	default:
		a.loaded[path], err = a.adapt(listed)
	}
	return a.loaded[path], err
}

func (a *adapter) check(listed *listing, sources []source) (*checked, error) {
	return check(listed.ImportPath, sources, types.Config{Importer: a.importerFor(listed)})
}

func (a *adapter) importerFor(listed *listing) importerFunc {
	return func(path string) (*types.Package, error) { return a.load(listed.resolve(path)) }
}

func (a *adapter) adapt(listed *listing) (*types.Package, error) {
	original, best, err := a.chooseVariant(listed)
	if err != nil {
		return nil, err
	}
	a.noteRequirements(best.checked)
	result, refused := best.checked, []string(nil)
	if best.isRepairable() && best.problems > 0 && a.linux.compiles(listed.ImportPath) {
		if result, refused, err = a.refuseBrokenCode(listed, result); err != nil {
			return nil, err
		}
	}
	refused = append(refused, refusedCalls(result)...)
	var parts []string
	if best.platform != "" {
		parts = append(parts, "uses its files for "+best.platform)
	}
	if len(refused) > 0 {
		parts = append(parts, "these fail when called: "+enumerate(refused))
	}
	isChanged := !slices.Equal(result.sources, original.sources)
	if isChanged && len(parts) == 0 {
		parts = append(parts, "uses declarations of package syscall for Linux")
	}
	if len(parts) > 0 {
		a.changes[result.types] = change{listed, result.sources, strings.Join(parts, "; ")}
	}
	return result.types, nil
}

// noteRequirements finds packages that compile only because wasip1 selects too few of their files. A package that
// offers something for wasip1 keeps its files, unless a declaration outside of functions needs more.
func (a *adapter) noteRequirements(user *checked) {
	for _, problem := range user.errors {
		nodes := user.nodesAt(problem.Pos)
		if len(nodes) < 2 {
			continue
		}
		selector, isSelector := nodes[len(nodes)-2].(*ast.SelectorExpr)
		if !isSelector {
			continue
		}
		qualifier, _ := selector.X.(*ast.Ident)
		name, isPackage := user.info.Uses[qualifier].(*types.PkgName)
		if !isPackage || (findCut(nodes) != nil && len(exportedNames(name.Imported())) > 0) {
			continue
		}
		path := name.Imported().Path()
		if listed := a.wasi.packages[path]; listed != nil && !listed.Standard && !slices.Contains(a.required[path], selector.Sel.Name) {
			a.required[path], a.mustRepeat = append(a.required[path], selector.Sel.Name), true
		}
	}
}

func exportedNames(of *types.Package) []string {
	return slices.DeleteFunc(of.Scope().Names(), func(name string) bool { return !ast.IsExported(name) })
}

// enumerate keeps a summary to about one line.
func enumerate(names []string) string {
	const shownMax = 6
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	if len(names) <= shownMax {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shownMax], ", "), len(names)-shownMax)
}
