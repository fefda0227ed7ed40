package main

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
)

const (
	// The name under which a file imports package syscall for its refusals.
	refusalImport = "shoalsyscall"
	// A round can leave imports and labels unused, which the next one repairs.
	roundsMax = 6
)

// A cut is a statement that does not compile, with the rest of its block, which can then never run.
type cut struct {
	statements []ast.Stmt
	// Of the innermost function.
	signature *ast.FuncType
	// Of the outermost function.
	name string
}

// refuseBrokenCode replaces what does not compile by code that fails. It returns the names of the changed functions.
func (a *adapter) refuseBrokenCode(listed *listing, result *checked) (*checked, []string, error) {
	var names []string
	for range roundsMax {
		var edits []edit
		for _, function := range missingBodies(listed, result) {
			name := result.types.Name() + "." + functionName(function)
			edits, names = append(edits, addBody(result, function, name)...), append(names, name)
		}
		hasHardError := slices.ContainsFunc(result.errors, func(problem types.Error) bool { return !problem.Soft })
		for _, problem := range result.errors {
			// Something may be unused only because its use does not compile.
			if problem.Soft && hasHardError {
				continue
			}
			nodes := result.nodesAt(problem.Pos)
			if found := findCut(nodes); found != nil {
				name := result.types.Name() + "." + found.name
				edits, names = append(edits, found.edits(result, name)...), append(names, name)
			} else if problem.Soft {
				edits = append(edits, blankImport(nodes)...)
			}
		}
		if len(edits) == 0 {
			break
		}
		var err error
		if result, err = a.check(listed, result.edited(edits)); err != nil {
			return nil, nil, err
		}
	}
	return result, names, nil
}

// findCut returns nil unless the nodes lead into the body of a function.
func findCut(nodes []ast.Node) *cut {
	var found *cut
	var signature *ast.FuncType
	name := "func"
	for index, node := range nodes {
		var statements []ast.Stmt
		switch node := node.(type) {
		case *ast.FuncDecl:
			signature, name = node.Type, functionName(node)
		case *ast.FuncLit:
			signature = node.Type
		case *ast.ValueSpec:
			if signature == nil {
				name = node.Names[0].Name
			}
		case *ast.BlockStmt:
			statements = node.List
		case *ast.CaseClause:
			statements = node.Body
		case *ast.CommClause:
			statements = node.Body
		}
		if index+1 == len(nodes) {
			break
		}
		switch next := nodes[index+1].(type) {
		case *ast.CaseClause, *ast.CommClause:
		case ast.Stmt:
			if first := slices.Index(statements, next); first >= 0 {
				found = &cut{statements[first:], signature, name}
			}
		}
	}
	return found
}

func (c *cut) edits(in *checked, name string) []edit {
	start, end := c.statements[0].Pos(), c.statements[len(c.statements)-1].End()
	scope := in.types.Scope().Innermost(start)
	// Local variables must stay used.
	var uses []string
	for _, statement := range c.statements {
		ast.Inspect(statement, func(node ast.Node) bool {
			if identifier, ok := node.(*ast.Ident); ok {
				parent, object := scope.LookupParent(identifier.Name, start)
				if _, isVariable := object.(*types.Var); isVariable && parent != in.types.Scope() {
					uses = append(uses, "_ = "+identifier.Name+"; ")
				}
			}
			return true
		})
	}
	results := c.signature.Results
	// An earlier refusal fails to compile if a variable hides the type of a result.
	if strings.Contains(in.textOf(c.statements[0]), refusalImport+".") {
		results = nil
	}
	text := strings.Join(slices.Compact(slices.Sorted(slices.Values(uses))), "") + refusal(in, results, name)
	return append(importRefusals(in, start), edit{start, end, text})
}

// refusal is a statement that returns an error if the function can, and otherwise panics.
func refusal(in *checked, results *ast.FieldList, name string) string {
	failure := fmt.Sprintf("%s.ShoalUnsupported(%q)", refusalImport, name)
	if results.NumFields() == 0 || in.textOf(results.List[len(results.List)-1].Type) != "error" {
		return "panic(" + failure + ")"
	}
	var values []string
	for _, field := range results.List {
		values = append(values, slices.Repeat([]string{"*new(" + in.textOf(field.Type) + ")"}, max(len(field.Names), 1))...)
	}
	values[len(values)-1] = failure
	return "return " + strings.Join(values, ", ")
}

func importRefusals(in *checked, at token.Pos) []edit {
	file := in.files[in.fileAt(at)]
	if slices.ContainsFunc(file.Imports, func(spec *ast.ImportSpec) bool { return spec.Name.String() == refusalImport }) {
		return nil
	}
	return []edit{{file.Name.End(), file.Name.End(), "; import " + refusalImport + ` "syscall"`}}
}

func blankImport(nodes []ast.Node) []edit {
	for _, node := range nodes {
		if spec, ok := node.(*ast.ImportSpec); ok {
			return []edit{{spec.Pos(), spec.Path.Pos(), "_ "}}
		}
	}
	return nil
}

// missingBodies returns the functions that are written in assembly for other architectures.
func missingBodies(listed *listing, in *checked) []*ast.FuncDecl {
	if len(listed.SFiles) > 0 {
		return nil
	}
	var missing []*ast.FuncDecl
	for index, file := range in.files {
		for _, declaration := range file.Decls {
			function, ok := declaration.(*ast.FuncDecl)
			if !ok || function.Body != nil {
				continue
			}
			isImported := function.Doc != nil && strings.Contains(in.textOf(function.Doc), "//go:wasmimport ")
			if !isImported && !strings.Contains(in.sources[index].text, "//go:linkname "+function.Name.Name) {
				missing = append(missing, function)
			}
		}
	}
	return missing
}

func addBody(in *checked, function *ast.FuncDecl, name string) []edit {
	body := edit{function.End(), function.End(), " { " + refusal(in, function.Type.Results, name) + " }"}
	edits := append(importRefusals(in, function.Pos()), body)
	// The compiler allows this directive only without a body.
	for _, group := range in.files[in.fileAt(function.Pos())].Comments {
		for _, comment := range group.List {
			if comment.Text == "//go:noescape" && isNextDeclaration(in, comment, function) {
				edits = append(edits, edit{comment.Pos(), comment.End(), "//"})
			}
		}
	}
	return edits
}

func isNextDeclaration(in *checked, comment *ast.Comment, function *ast.FuncDecl) bool {
	declarations := in.files[in.fileAt(function.Pos())].Decls
	next := slices.IndexFunc(declarations, func(declaration ast.Decl) bool { return declaration.Pos() > comment.Pos() })
	return next >= 0 && declarations[next] == function
}

func functionName(function *ast.FuncDecl) string {
	if function.Recv.NumFields() == 0 {
		return function.Name.Name
	}
	return strings.TrimPrefix(types.ExprString(function.Recv.List[0].Type), "*") + "." + function.Name.Name
}
