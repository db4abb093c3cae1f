package core

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
)

// TestPartsAreApart: each part of core can be read and changed without the others. It gets what it needs from base, and base knows no part.
func TestPartsAreApart(t *testing.T) {
	t.Parallel()
	core := reflect.TypeFor[Core]()
	parts := map[reflect.Type]bool{reflect.PointerTo(core): true}
	for i := range core.NumField() {
		if f := core.Field(i); f.IsExported() {
			parts[f.Type] = true
		}
	}
	if len(parts) < 10 {
		t.Fatalf("Core has %d parts", len(parts)-1)
	}
	var check func(whose string, typ reflect.Type)
	check = func(whose string, typ reflect.Type) {
		for i := range typ.NumField() {
			f := typ.Field(i)
			if parts[f.Type] {
				t.Errorf("%s has a field of type %s: give it a function or an interface instead", whose, f.Type)
			}
			if f.Type.Kind() == reflect.Pointer && f.Anonymous {
				check(whose, f.Type.Elem())
			} else if f.Type.Kind() == reflect.Struct && f.Type.PkgPath() == core.PkgPath() {
				check(whose, f.Type)
			}
		}
	}
	check("base", reflect.TypeFor[base]())
	for part := range parts {
		if part.Elem() != core {
			check(part.Elem().Name(), part.Elem())
		}
	}
}

// TestMethodsOfOneType: a type with more methods than this has more than one job.
func TestMethodsOfOneType(t *testing.T) {
	t.Parallel()
	const most = 50
	files, err := filepath.Glob("*.go")
	must(t, err)
	methods := map[string]int{}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		must(t, err)
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv != nil {
				typ := f.Recv.List[0].Type
				if p, ok := typ.(*ast.StarExpr); ok {
					typ = p.X
				}
				if id, ok := typ.(*ast.Ident); ok {
					methods[id.Name]++
				}
			}
		}
	}
	if methods["Core"] == 0 {
		t.Fatal("no methods were found")
	}
	for name, n := range methods {
		if n > most {
			t.Errorf("%s has %d methods; %d is the limit", name, n, most)
		}
	}
}
