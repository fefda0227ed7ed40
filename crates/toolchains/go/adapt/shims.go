package main

import (
	"fmt"
	"go/constant"
	"go/types"
	"slices"
	"strings"
)

const (
	// Package syscall with the names that it has on Linux. Adding them to the real package would recompile everything.
	syscallShim = "shoal/syscall"
	unixShim    = "golang.org/x/sys/unix"
	// Added to the numbers of errors and signals that only Linux has, so that they differ from the numbers of WASI.
	linuxNumbersOffset = 100
)

func isShim(path string) bool {
	return path == syscallShim || strings.HasSuffix("/"+path, "/"+unixShim)
}

// A shimWriter declares the names of a package for Linux, one per line. What package syscall has for wasip1 is
// forwarded to it, and all other functions fail.
type shimWriter struct {
	model, native *types.Package
	lines         []string
}

func (a *adapter) shim(listed *listing) (*types.Package, error) {
	modelPath := strings.TrimPrefix(listed.ImportPath, "shoal/")
	model, err := a.linux.declarations(modelPath)
	if err != nil {
		return nil, err
	}
	native, err := a.load("syscall")
	if err != nil {
		return nil, err
	}
	writer := &shimWriter{model: model, native: native}
	writer.declareAll()
	// Declarations that need the internals of the model are dropped.
	for lines := writer.lines; ; {
		result, err := a.check(listed, []source{{"shoal_shim.go", strings.Join(lines, "\n") + "\n"}})
		if err != nil {
			return nil, err
		}
		if len(result.errors) == 0 {
			a.changes[result.types] = change{listed: listed, sources: result.sources}
			return result.types, nil
		}
		for _, problem := range result.errors {
			lines[positions.Position(problem.Pos).Line-1] = ""
		}
	}
}

// refusedCalls returns the functions of the shims that a package uses. Forwarded functions are variables.
func refusedCalls(user *checked) []string {
	var names []string
	for _, object := range user.info.Uses {
		if function, ok := object.(*types.Func); ok && function.Pkg() != nil && isShim(function.Pkg().Path()) {
			names = append(names, function.Pkg().Name()+"."+function.Name())
		}
	}
	return names
}

func (w *shimWriter) add(format string, values ...any) {
	w.lines = append(w.lines, fmt.Sprintf(format, values...))
}

func (w *shimWriter) declareAll() {
	w.add("package %s", w.model.Name())
	w.lines = append(w.lines, `import native "syscall"`, `import "sync"`, `import "time"`, `import "unsafe"`)
	var forwarded []string
	if w.model.Path() == "syscall" {
		forwarded = exportedNames(w.native)
	} else {
		w.add("import %q", syscallShim)
	}
	for _, name := range forwarded {
		w.forward(w.native.Scope().Lookup(name))
	}
	for _, name := range w.model.Scope().Names() {
		object := w.model.Scope().Lookup(name)
		if _, isType := object.(*types.TypeName); (isType || object.Exported()) && !slices.Contains(forwarded, name) {
			w.declare(object)
		}
	}
}

func (w *shimWriter) forward(object types.Object) {
	keyword := "var"
	switch object.(type) {
	case *types.Const:
		keyword = "const"
	case *types.TypeName:
		keyword = "type"
	}
	w.add("%s %s = native.%[2]s", keyword, object.Name())
}

func (w *shimWriter) declare(object types.Object) {
	name, counterpart := object.Name(), w.native.Scope().Lookup(object.Name())
	switch object := object.(type) {
	case *types.Const:
		w.add("const %s = %s", name, w.value(object))
	case *types.Var:
		if counterpart != nil {
			w.add("var %s = native.%[1]s", name)
		} else {
			w.add("var %s %s", name, w.spell(object.Type()))
		}
	case *types.Func:
		if counterpart != nil && shape(counterpart.Type()) == shape(object.Type()) {
			w.forward(counterpart)
		} else {
			w.add("func %s%s", name, w.refusal(object))
		}
	case *types.TypeName:
		named, isNamed := object.Type().(*types.Named)
		if object.IsAlias() || !isNamed {
			w.add("type %s = %s", name, w.spell(types.Unalias(object.Type())))
			return
		}
		w.add("type %s %s", name, w.spell(named.Underlying()))
		for method := range named.Methods() {
			w.add("func (%s) %s%s", w.spell(method.Signature().Recv().Type()), method.Name(), w.refusal(method))
		}
	}
}

// value prefers the number of wasip1, because the standard library returns and expects that number.
func (w *shimWriter) value(object *types.Const) string {
	if _, exists := w.native.Scope().Lookup(object.Name()).(*types.Const); exists {
		return "native." + object.Name()
	}
	kind, literal := types.Unalias(object.Type()), object.Val().ExactString()
	if basic, ok := kind.(*types.Basic); ok && basic.Info()&types.IsUntyped != 0 {
		return literal
	}
	if kind.String() != "syscall.Errno" && kind.String() != "syscall.Signal" {
		return w.spell(kind) + "(" + literal + ")"
	}
	// EWOULDBLOCK is another name of EAGAIN.
	for _, name := range exportedNames(w.native) {
		if other, ok := w.model.Scope().Lookup(name).(*types.Const); ok && types.Identical(other.Type(), kind) && other.Val().ExactString() == literal {
			return "native." + name
		}
	}
	number, _ := constant.Int64Val(object.Val())
	return fmt.Sprintf("%s(%d)", w.spell(kind), number+linuxNumbersOffset)
}

// refusal returns the signature and the body of a function. Its error is a bare ENOSYS, which callers compare with ==.
func (w *shimWriter) refusal(function *types.Func) string {
	signature, name := function.Signature(), w.model.Name()+"."+function.Name()
	var parameters, results []string
	for parameter := range signature.Params().Variables() {
		parameters = append(parameters, w.spell(parameter.Type()))
	}
	if last := len(parameters) - 1; signature.Variadic() {
		parameters[last] = "..." + strings.TrimPrefix(parameters[last], "[]")
	}
	body := fmt.Sprintf("panic(native.ShoalUnsupported(%q))", name)
	for result := range signature.Results().Variables() {
		variable := fmt.Sprint("result", len(results))
		results = append(results, variable+" "+w.spell(result.Type()))
		if kind := types.Unalias(result.Type()).String(); kind == "error" || kind == "syscall.Errno" {
			body = fmt.Sprintf("native.ShoalUnsupported(%q); %s = native.ENOSYS; return", name, variable)
		}
	}
	return fmt.Sprintf("(%s) (%s) { %s }", strings.Join(parameters, ", "), strings.Join(results, ", "), body)
}

func (w *shimWriter) spell(kind types.Type) string {
	return types.TypeString(kind, func(owner *types.Package) string {
		if owner == w.model {
			return ""
		}
		return owner.Name()
	})
}

// shape describes a signature without the names of its parameters, so that the signatures of two platforms can be compared.
func shape(kind types.Type) string {
	signature, ok := kind.(*types.Signature)
	if !ok {
		return ""
	}
	var text strings.Builder
	for _, tuple := range []*types.Tuple{signature.Params(), signature.Results()} {
		for variable := range tuple.Variables() {
			text.WriteString(types.Unalias(variable.Type()).String() + ",")
		}
		text.WriteString(";")
	}
	return text.String()
}
