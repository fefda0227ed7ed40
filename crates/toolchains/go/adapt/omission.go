package main

import (
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"strings"
)

// omitCode keeps the constants and types of a package. Its callers then do not compile, and are replaced by refusals.
func (a *adapter) omitCode(listed *listing) (*types.Package, error) {
	native, err := a.linux.catalog.find(listed.ImportPath)
	if err != nil {
		return nil, err
	}
	sources, err := native.read(native.GoFiles)
	if err != nil {
		return nil, err
	}
	for index, original := range sources {
		if sources[index], err = declarationsOf(original); err != nil {
			return nil, err
		}
	}
	result, err := a.check(listed, sources)
	if err != nil {
		return nil, err
	}
	a.changes[result.types] = change{listed: listed, sources: result.sources}
	return result.types, nil
}

func declarationsOf(original source) (source, error) {
	own := token.NewFileSet()
	file, err := parser.ParseFile(own, original.name, original.text, parser.SkipObjectResolution)
	if err != nil {
		return source{}, err
	}
	var kept []ast.Decl
	qualifiers := map[string]bool{}
	for _, declaration := range file.Decls {
		if keepDeclaration(declaration) {
			kept = append(kept, declaration)
			addQualifiers(qualifiers, declaration)
		}
	}
	imports := &ast.GenDecl{Tok: token.IMPORT}
	for _, spec := range file.Imports {
		if qualifiers[importName(spec)] {
			imports.Specs = append(imports.Specs, spec)
		}
	}
	file.Decls = append([]ast.Decl{imports}, kept...)
	var text strings.Builder
	err = format.Node(&text, own, file)
	return source{unconstrainedName(original.name), text.String()}, err
}

// keepDeclaration also keeps functions without parameters and results, and empties them. They can only change the state
// that is omitted, and other packages call them from `init`.
func keepDeclaration(declaration ast.Decl) bool {
	switch declaration := declaration.(type) {
	case *ast.GenDecl:
		return declaration.Tok == token.CONST || declaration.Tok == token.TYPE
	case *ast.FuncDecl:
		declaration.Body = &ast.BlockStmt{}
		fields := declaration.Recv.NumFields() + declaration.Type.Params.NumFields() + declaration.Type.Results.NumFields()
		return fields == 0 && declaration.Name.IsExported()
	}
	return false
}

func addQualifiers(names map[string]bool, declaration ast.Decl) {
	for node := range ast.Preorder(declaration) {
		if selector, ok := node.(*ast.SelectorExpr); ok {
			names[types.ExprString(selector.X)] = true
		}
	}
}

func importName(spec *ast.ImportSpec) string {
	if spec.Name != nil {
		return spec.Name.Name
	}
	return path.Base(strings.Trim(spec.Path.Value, `"`))
}
