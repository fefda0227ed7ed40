package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/build"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
)

// A platform selects files of a package.
type platform struct {
	name, system, architecture string
}

// In the order of preference. Files for js expect no system calls, and amd64 has the word size and byte order of wasm.
var platforms = []platform{{"js", "js", "wasm"}, {"Linux", "linux", "wasm"}, {"Linux on amd64", "linux", "amd64"}}

// This package compiles for wasip1, but only its files for Linux notice that the server has closed an idle connection.
// packages.rs runs the adapter for it.
const mysqlDriver = "github.com/go-sql-driver/mysql"

// A variant is a package with the files of one platform.
type variant struct {
	*checked
	// Empty for wasip1.
	platform string
	// Problems that a refusal at run time cannot replace, and those that it can.
	fatal, problems int
}

func (v variant) isRepairable() bool { return v.fatal == 0 }

// chooseVariant returns the package as it is, and the variant with the fewest problems.
func (a *adapter) chooseVariant(listed *listing) (original *checked, best variant, err error) {
	sources, err := listed.read(listed.GoFiles)
	if err != nil {
		return nil, best, err
	}
	if original, err = a.check(listed, sources); err != nil {
		return nil, best, err
	}
	best = a.rate(listed, original, original)
	selections := a.selectFiles(listed)
	if listed.isOwn() && hasOwnMistake(original, selections) {
		return original, variant{checked: original, fatal: 1}, nil
	}
	if listed.ImportPath == mysqlDriver && best.fatal+best.problems == 0 {
		return original, a.preferLinux(listed, best, selections), nil
	}
	for index, names := range slices.Concat([][]string{listed.GoFiles}, selections) {
		if best.fatal+best.problems == 0 {
			break
		}
		result, err := a.checkSelection(listed, names)
		if err != nil {
			continue
		}
		candidate := a.rate(listed, original, result)
		if index > 0 {
			candidate.platform = platforms[index-1].name
		}
		if cmp.Or(cmp.Compare(candidate.fatal, best.fatal), cmp.Compare(candidate.problems, best.problems)) < 0 {
			best = candidate
		}
	}
	if len(best.files) == 0 {
		return nil, best, fmt.Errorf("%s has no files for wasip1, js or Linux", listed.ImportPath)
	}
	return original, best, nil
}

// preferLinux replaces a variant that compiles, if the files for Linux compile too.
func (a *adapter) preferLinux(listed *listing, working variant, selections [][]string) variant {
	index := slices.IndexFunc(platforms, func(candidate platform) bool { return candidate.system == "linux" })
	result, err := a.checkSelection(listed, selections[index])
	if err != nil || len(result.errors) > 0 {
		return working
	}
	return variant{checked: result, platform: platforms[index].name}
}

// selectFiles returns the names of the files for each of the platforms.
func (a *adapter) selectFiles(listed *listing) [][]string {
	var selections [][]string
	for _, platform := range platforms {
		selections = append(selections, a.filesFor(listed, platform))
	}
	return selections
}

func (a *adapter) filesFor(listed *listing, platform platform) []string {
	context := build.Default
	context.GOOS, context.GOARCH, context.CgoEnabled = platform.system, platform.architecture, false
	context.BuildTags = a.tags
	context.OpenFile = func(path string) (io.ReadCloser, error) { return os.Open(actualPath(path)) }
	if platform.architecture != "wasm" {
		// The usual tags that deselect assembly.
		context.BuildTags = slices.Concat(a.tags, []string{"purego", "noasm"})
	}
	all := slices.Sorted(slices.Values(slices.Concat(listed.GoFiles, listed.IgnoredGoFiles)))
	return slices.DeleteFunc(all, func(name string) bool {
		matches, _ := context.MatchFile(listed.Dir, name)
		return !matches || strings.HasSuffix(name, "_test.go")
	})
}

// hasOwnMistake reports an error in a file that was written for wasip1. Other files must not hide it.
func hasOwnMistake(original *checked, selections [][]string) bool {
	return slices.ContainsFunc(original.errors, func(problem types.Error) bool {
		index := original.fileAt(problem.Pos)
		return index >= 0 && !slices.Contains(slices.Concat(selections...), original.sources[index].name) &&
			strings.Contains(original.sources[index].name+original.sources[index].text, "wasip1")
	})
}

func (a *adapter) checkSelection(listed *listing, names []string) (*checked, error) {
	sources, err := readSelection(listed, names)
	if err != nil {
		return nil, err
	}
	return a.check(listed, sources)
}

// readSelection changes files so that Go selects them, and puts the shim in place of package syscall.
func readSelection(listed *listing, names []string) ([]source, error) {
	sources, err := listed.read(names)
	if err != nil {
		return nil, err
	}
	var headers checked
	var edits []edit
	for _, source := range sources {
		file, err := parser.ParseFile(positions, source.name, source.text, parser.ImportsOnly|parser.ParseComments)
		if err != nil {
			return nil, err
		}
		if importOf(file, "C") != nil {
			continue
		}
		if spec := importOf(file, "syscall"); spec != nil {
			edits = append(edits, edit{spec.Path.Pos(), spec.Path.End(), strconv.Quote(syscallShim)})
		}
		if !slices.Contains(listed.GoFiles, source.name) {
			source.name = unconstrainedName(source.name)
			edits = append(edits, removeConstraints(file)...)
		}
		headers.sources, headers.files = append(headers.sources, source), append(headers.files, file)
	}
	return headers.edited(edits), nil
}

// unconstrainedName renames a file, because a name such as file_linux.go is a build constraint too.
func unconstrainedName(name string) string {
	return strings.ReplaceAll(strings.TrimSuffix(name, ".go"), ".", "_") + "_shoal.go"
}

func importOf(file *ast.File, path string) *ast.ImportSpec {
	for _, spec := range file.Imports {
		if imported, _ := strconv.Unquote(spec.Path.Value); imported == path {
			return spec
		}
	}
	return nil
}

// removeConstraints keeps only a minimum version of Go, which sets the language version of the file.
func removeConstraints(file *ast.File) []edit {
	var edits []edit
	for _, group := range file.Comments {
		for _, comment := range group.List {
			expression, err := constraint.Parse(comment.Text)
			if err != nil || comment.Pos() > file.Package {
				continue
			}
			text := "//"
			if version := constraint.GoVersion(expression); version != "" && constraint.IsGoBuild(comment.Text) {
				text = "//go:build " + version
			}
			edits = append(edits, edit{comment.Pos(), comment.Pos() + token.Pos(len(comment.Text)), text})
		}
	}
	return edits
}

func (a *adapter) rate(listed *listing, original, result *checked) variant {
	rated := variant{checked: result, problems: len(missingBodies(listed, result))}
	if len(result.files) == 0 {
		// Any files are better.
		rated.fatal = 1 << 30
	}
	for _, problem := range result.errors {
		if problem.Soft || findCut(result.nodesAt(problem.Pos)) != nil {
			rated.problems++
		} else {
			rated.fatal++
		}
	}
	for _, name := range a.required[listed.ImportPath] {
		if result.types.Scope().Lookup(name) == nil {
			rated.fatal++
		}
	}
	for _, name := range exportedNames(original.types) {
		if result.types.Scope().Lookup(name) == nil {
			rated.problems++
		}
	}
	return rated
}
