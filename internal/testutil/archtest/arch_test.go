package archtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const module = "holdfast.dev/holdfast/"

// source is one parsed file.
type source struct {
	name  string // path below the module's root, with slashes
	pkg   string // directory below the module's root
	test  bool
	lines int
	file  *ast.File
}

type tree struct {
	fset  *token.FileSet
	files []source
}

// written returns the files that are not generated.
func (tr tree) written() []source {
	return slices.DeleteFunc(slices.Clone(tr.files), func(s source) bool { return ast.IsGenerated(s.file) })
}

// load returns every Go file of the main module. The tests share the result and must not change it.
func load(t *testing.T) tree {
	t.Helper()
	tr, err := parseModule()
	testkit.Check(t, err)
	if len(tr.files) < 10 {
		t.Fatalf("got %d files, want the whole module", len(tr.files))
	}
	return tr
}

// parseModule omits test/ and tools/, which are separate modules.
var parseModule = sync.OnceValues(func() (tree, error) {
	root, err := filepath.Abs("../../..")
	if err != nil {
		return tree{}, err
	}
	tr := tree{fset: token.NewFileSet()}
	err = filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		if d.IsDir() {
			if rel == "test" || rel == "tools" || strings.HasPrefix(d.Name(), ".") && rel != "." || d.Name() == "testdata" {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(rel, ".go") {
			return nil
		}
		text, err := os.ReadFile(p)
		if err != nil {
			return err
		}
		f, err := parser.ParseFile(tr.fset, p, text, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		tr.files = append(tr.files, source{name: rel, pkg: path.Dir(rel), test: strings.HasSuffix(rel, "_test.go"), lines: strings.Count(string(text), "\n"), file: f})
		return nil
	})
	return tr, err
})

var majorVersion = regexp.MustCompile(`^v\d+$`)

func (s source) imports() map[string]string {
	names := map[string]string{}
	for _, im := range s.file.Imports {
		p, _ := strconv.Unquote(im.Path.Value)
		name := path.Base(p)
		if majorVersion.MatchString(name) {
			name = path.Base(path.Dir(p))
		}
		if im.Name != nil {
			name = im.Name.Name
		}
		names[p] = name
	}
	return names
}

func TestDeterministicPackages(t *testing.T) {
	t.Parallel()
	tr := load(t)
	for _, s := range tr.files {
		if s.test || !slices.Contains(deterministic, s.pkg) {
			continue
		}
		for p := range s.imports() {
			if slices.Contains(bannedInDeterministic, p) {
				t.Errorf("%s imports %s: the machine has no clock, randomness, file, network or log", s.name, p)
			}
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if g, ok := n.(*ast.GoStmt); ok {
				t.Errorf("%s: a go statement in a deterministic package", tr.fset.Position(g.Pos()))
			}
			return true
		})
	}
}

func TestSelectors(t *testing.T) {
	t.Parallel()
	tr := load(t)
	for _, s := range tr.files {
		imports := s.imports()
		ast.Inspect(s.file, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			for _, r := range selectors {
				if (s.test || within(s.pkg, "internal/testutil")) && !r.tests || slices.Contains(r.via, s.pkg) || !slices.Contains(r.names, sel.Sel.Name) && !slices.Contains(r.names, "*") {
					continue
				}
				if r.pkgPath != "" {
					x, ok := sel.X.(*ast.Ident)
					if !ok || imports[r.pkgPath] == "" || imports[r.pkgPath] != x.Name {
						continue
					}
				}
				t.Errorf("%s uses %s: %s", tr.fset.Position(sel.Pos()), sel.Sel.Name, r.reason)
			}
			return true
		})
	}
}

// TestPartsReceiveWhatTheyUse keeps the record of all components in the package that opens them.
func TestPartsReceiveWhatTheyUse(t *testing.T) {
	t.Parallel()
	tr := load(t)
	for _, s := range tr.written() {
		imports := s.imports()
		names := func(x ast.Expr, pkg, name string) bool {
			if star, ok := x.(*ast.StarExpr); ok {
				x = star.X
			}
			own := s.pkg == "internal/server/"+pkg
			return own && types.ExprString(x) == name || types.ExprString(x) == imports[module+"internal/server/"+pkg]+"."+name
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.SelectorExpr:
				if names(n, "member", "Member") && s.pkg != "internal/server/node" {
					t.Errorf("%s: uses member.Member, want member.Runtime and a field for each component that is used", tr.fset.Position(n.Pos()))
				}
			case *ast.TypeSpec:
				if fields, ok := n.Type.(*ast.StructType); ok && !s.test && (s.pkg != "internal/server/node" || n.Name.Name != "Node") {
					for _, f := range fields.Fields.List {
						if f.Names == nil && (names(f.Type, "member", "Member") || names(f.Type, "node", "Node")) {
							t.Errorf("%s: %s embeds a whole member, want a field for each component that it uses", tr.fset.Position(f.Pos()), n.Name.Name)
						}
					}
				}
			}
			return true
		})
	}
}

func TestSizes(t *testing.T) {
	t.Parallel()
	tr := load(t)
	for _, s := range tr.written() {
		if s.test {
			continue
		}
		if s.lines > maxFileLines {
			t.Errorf("%s has %d lines; %d is the limit; split the file by subject", s.name, s.lines, maxFileLines)
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			ts, ok := n.(*ast.TypeSpec)
			if !ok {
				return true
			}
			if it, ok := ts.Type.(*ast.InterfaceType); ok {
				if it.Methods.NumFields() > maxInterfaceSize {
					t.Errorf("%s: interface %s has %d methods; %d is the limit", s.name, ts.Name.Name, it.Methods.NumFields(), maxInterfaceSize)
				}
			}
			return true
		})
	}
}

func TestDocs(t *testing.T) {
	t.Parallel()
	tr := load(t)
	documented := map[string]bool{}
	packages := map[string]bool{}
	for _, s := range tr.written() {
		if s.test {
			continue
		}
		packages[s.pkg] = true
		if s.file.Doc != nil && len(s.file.Doc.Text()) > 120 {
			documented[s.pkg] = true
		}
		for _, d := range s.file.Decls {
			checkDocs(t, tr.fset, d)
		}
	}
	for pkg := range packages {
		if !documented[pkg] {
			t.Errorf("package %s needs a package comment that describes its purpose, scope and invariants", pkg)
		}
	}
}

func checkDocs(t *testing.T, fset *token.FileSet, d ast.Decl) {
	switch d := d.(type) {
	case *ast.FuncDecl:
		if d.Name.IsExported() && d.Doc == nil && !methodOfUnexported(d) {
			t.Errorf("%s: exported %s has no comment", fset.Position(d.Pos()), d.Name.Name)
		}
	case *ast.GenDecl:
		for _, spec := range d.Specs {
			ts, ok := spec.(*ast.TypeSpec)
			if ok && ts.Name.IsExported() && d.Doc == nil && ts.Doc == nil && ts.Comment == nil {
				t.Errorf("%s: exported type %s has no comment", fset.Position(ts.Pos()), ts.Name.Name)
			}
		}
	}
}

func methodOfUnexported(d *ast.FuncDecl) bool {
	if d.Recv == nil || len(d.Recv.List) == 0 {
		return false
	}
	x := d.Recv.List[0].Type
	for {
		switch t := x.(type) {
		case *ast.StarExpr:
			x = t.X
		case *ast.IndexExpr:
			x = t.X
		case *ast.Ident:
			return !t.IsExported()
		default:
			return false
		}
	}
}

func TestBans(t *testing.T) {
	t.Parallel()
	tr := load(t)
	todo := regexp.MustCompile(`\b(TODO|FIXME|XXX)\b`)
	vague := regexp.MustCompile(`^(utils?|commons?|helpers?|managers?|misc)(_test)?\.go$`)
	for _, s := range tr.written() {
		base := path.Base(s.name)
		if vague.MatchString(base) {
			t.Errorf("%s: name the file after its subject", s.name)
		}
		for _, d := range s.file.Decls {
			switch d := d.(type) {
			case *ast.FuncDecl:
				if d.Recv == nil && d.Name.Name == "init" {
					t.Errorf("%s: init functions are not allowed", s.name)
				}
			case *ast.GenDecl:
				if d.Tok == token.VAR && !s.test {
					checkGlobals(t, tr.fset, d)
				}
			}
		}
		if s.pkg == "internal/testutil/archtest" {
			continue
		}
		for _, c := range s.file.Comments {
			if slices.ContainsFunc(c.List, func(line *ast.Comment) bool { return strings.Contains(line.Text, "nolint") }) {
				t.Errorf("%s: no configured linter reads nolint; give the reason in a plain comment", tr.fset.Position(c.Pos()))
			}
			if todo.MatchString(c.Text()) {
				t.Errorf("%s: resolve this note, or move it to an issue", tr.fset.Position(c.Pos()))
			}
		}
	}
}

// checkGlobals requires package-level variables to have an initial value.
// TestGlobalsAreNotAssigned checks that they keep it.
func checkGlobals(t *testing.T, fset *token.FileSet, d *ast.GenDecl) {
	if d.Doc != nil && strings.HasPrefix(d.Doc.List[len(d.Doc.List)-1].Text, "//go:embed ") {
		return // the compiler sets the value
	}
	for _, spec := range d.Specs {
		v := spec.(*ast.ValueSpec)
		for _, id := range v.Names {
			if id.Name == "_" || len(v.Values) > 0 {
				continue
			}
			t.Errorf("%s: package-level variable %s has no initial value; mutable package state is not allowed", fset.Position(id.Pos()), id.Name)
		}
	}
}

func TestGlobalsAreNotAssigned(t *testing.T) {
	t.Parallel()
	tr := load(t)
	globals := map[string]map[string]bool{}
	for _, s := range tr.written() {
		for _, d := range s.file.Decls {
			g, ok := d.(*ast.GenDecl)
			if !ok || g.Tok != token.VAR || s.test {
				continue
			}
			for _, spec := range g.Specs {
				for _, id := range spec.(*ast.ValueSpec).Names {
					if globals[s.pkg] == nil {
						globals[s.pkg] = map[string]bool{}
					}
					globals[s.pkg][id.Name] = true
				}
			}
		}
	}
	for _, s := range tr.written() {
		if s.test {
			continue
		}
		for _, d := range s.file.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok || f.Body == nil {
				continue
			}
			local := locals(f)
			ast.Inspect(f.Body, func(n ast.Node) bool {
				a, ok := n.(*ast.AssignStmt)
				if !ok || a.Tok == token.DEFINE {
					return true
				}
				for _, l := range a.Lhs {
					id, ok := l.(*ast.Ident)
					if ok && id.Name != "_" && globals[s.pkg][id.Name] && !local[id.Name] {
						t.Errorf("%s: assigns to the package-level variable %s", tr.fset.Position(a.Pos()), id.Name)
					}
				}
				return true
			})
		}
	}
}

// locals returns every name that f declares anywhere: good enough to tell a shadowed global from an assigned one.
func locals(f *ast.FuncDecl) map[string]bool {
	names := map[string]bool{}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.AssignStmt:
			if n.Tok == token.DEFINE {
				for _, l := range n.Lhs {
					if id, ok := l.(*ast.Ident); ok {
						names[id.Name] = true
					}
				}
			}
		case *ast.ValueSpec:
			for _, id := range n.Names {
				names[id.Name] = true
			}
		case *ast.Field:
			for _, id := range n.Names {
				names[id.Name] = true
			}
		case *ast.RangeStmt:
			for _, e := range []ast.Expr{n.Key, n.Value} {
				if id, ok := e.(*ast.Ident); ok && n.Tok == token.DEFINE {
					names[id.Name] = true
				}
			}
		}
		return true
	})
	return names
}
