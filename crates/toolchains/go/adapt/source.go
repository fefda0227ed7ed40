package main

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

var positions = token.NewFileSet()

// A source is a file of a package.
type source struct {
	name string
	text string
}

// An edit replaces a part of a file.
type edit struct {
	start, end token.Pos
	text       string
}

// A checked package has been parsed and type-checked. Its files are in the order of its sources.
type checked struct {
	sources []source
	files   []*ast.File
	types   *types.Package
	info    *types.Info
	errors  []types.Error
}

type importerFunc func(path string) (*types.Package, error)

func (f importerFunc) Import(path string) (*types.Package, error) { return f(path) }

// check fails only for a syntax error.
func check(path string, sources []source, config types.Config) (*checked, error) {
	c := &checked{sources: sources, info: &types.Info{}}
	if !config.IgnoreFuncBodies {
		c.info.Uses = map[*ast.Ident]types.Object{}
	}
	for _, source := range sources {
		file, err := parser.ParseFile(positions, source.name, source.text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		c.files = append(c.files, file)
	}
	config.Sizes = types.SizesFor("gc", "wasm")
	config.Error = func(err error) {
		// A message that starts with a tab continues the previous one.
		if typed, ok := err.(types.Error); ok && !strings.HasPrefix(typed.Msg, "\t") {
			c.errors = append(c.errors, typed)
		}
	}
	c.types, _ = config.Check(path, positions, c.files, c.info)
	return c, nil
}

// fileAt returns the index of the file that contains a position, or -1.
func (c *checked) fileAt(position token.Pos) int {
	return slices.IndexFunc(c.files, func(file *ast.File) bool { return file.FileStart <= position && position <= file.FileEnd })
}

// nodesAt returns the nodes that contain a position, the outermost first.
func (c *checked) nodesAt(position token.Pos) []ast.Node {
	var nodes []ast.Node
	if index := c.fileAt(position); index >= 0 {
		ast.Inspect(c.files[index], func(node ast.Node) bool {
			contains := node != nil && node.Pos() <= position && position < node.End()
			if contains {
				nodes = append(nodes, node)
			}
			return contains
		})
	}
	return nodes
}

func (c *checked) textOf(node ast.Node) string {
	index := c.fileAt(node.Pos())
	start := c.files[index].FileStart
	return c.sources[index].text[node.Pos()-start : node.End()-start]
}

// edited returns the sources after the edits. Lines keep their numbers, and an edit within another is dropped.
func (c *checked) edited(edits []edit) []source {
	slices.SortStableFunc(edits, func(a, b edit) int { return cmp.Compare(a.start, b.start) })
	edits = slices.Compact(edits)
	sources := slices.Clone(c.sources)
	for index, file := range c.files {
		var text strings.Builder
		original, done := sources[index].text, 0
		for _, edit := range edits {
			start, end := int(edit.start-file.FileStart), int(edit.end-file.FileStart)
			if start < done || edit.start > file.FileEnd {
				continue
			}
			text.WriteString(original[done:start] + edit.text + strings.Repeat("\n", strings.Count(original[start:end], "\n")))
			done = end
		}
		sources[index].text = text.String() + original[done:]
	}
	return sources
}
