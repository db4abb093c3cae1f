package main

import (
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"
)

// A mutant is a source file with one range of bytes replaced.
type mutant struct {
	kind        string
	start       token.Position // Filename is relative to the module's root
	end         int
	replacement string
	source      string
}

// id identifies the mutant for as long as its file does not change.
func (m mutant) id() string { return fmt.Sprintf("%s:%s", m.start, m.kind) }

// apply returns the changed file.
func (m mutant) apply() string {
	return m.source[:m.start.Offset] + m.replacement + m.source[m.end:]
}

// String returns the ID and the line on which the change begins.
func (m mutant) String() string {
	line, _, _ := strings.Cut(m.source[m.start.Offset-m.start.Column+1:], "\n")
	return m.id() + "  " + strings.TrimSpace(line)
}

var operators = map[token.Token]struct{ kind, replacement string }{
	token.LAND: {"logic", "||"},
	token.LOR:  {"logic", "&&"},
	token.EQL:  {"equality", "!="},
	token.NEQ:  {"equality", "=="},
	token.LSS:  {"boundary", "<="},
	token.LEQ:  {"boundary", "<"},
	token.GTR:  {"boundary", ">="},
	token.GEQ:  {"boundary", ">"},
	token.ADD:  {"arithmetic", "-"},
	token.SUB:  {"arithmetic", "+"},
}

// mutantsOf returns every mutant of a file. It does not check types, so some will not compile.
func mutantsOf(name, source string) ([]mutant, error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, name, source, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil || ast.IsGenerated(file) {
		return nil, err
	}
	var all []mutant
	offset := fset.File(file.Pos()).Offset
	add := func(kind string, start, end token.Pos, replacement string) {
		all = append(all, mutant{kind, fset.PositionFor(start, false), offset(end), replacement, source})
	}
	// Code is disabled and not deleted, so that its variables and imports remain in use.
	wrap := func(kind string, n ast.Node, before, after string) {
		add(kind, n.Pos(), n.End(), before+source[offset(n.Pos()):offset(n.End())]+after)
	}
	removeEach := func(list []ast.Stmt) {
		for _, s := range list {
			if removable(s) {
				wrap("statement", s, "if false { ", " }")
			}
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BinaryExpr:
			if op, ok := operators[n.Op]; ok {
				add(op.kind, n.OpPos, n.OpPos+token.Pos(len(n.Op.String())), op.replacement)
			}
		case *ast.IfStmt:
			// Negating a single == or != would duplicate its "equality" mutant.
			if b, ok := n.Cond.(*ast.BinaryExpr); !ok || b.Op != token.EQL && b.Op != token.NEQ {
				wrap("negate", n.Cond, "!(", ")")
			}
			if isGuard(n) {
				wrap("guard", n.Cond, "(", ") && false")
			}
		case *ast.Ident:
			if n.Name == "true" || n.Name == "false" {
				wrap("boolean", n, "!", "")
			}
		case *ast.BlockStmt:
			removeEach(n.List)
		case *ast.CaseClause:
			removeEach(n.Body)
		case *ast.CommClause:
			removeEach(n.Body)
		}
		return true
	})
	return all, nil
}

// isGuard reports whether the body of s ends by leaving the function or the loop iteration.
func isGuard(s *ast.IfStmt) bool {
	if len(s.Body.List) == 0 {
		return false
	}
	switch s.Body.List[len(s.Body.List)-1].(type) {
	case *ast.ReturnStmt, *ast.BranchStmt:
		return true
	}
	return false
}

// removable reports whether s is a simple statement that declares nothing.
func removable(s ast.Stmt) bool {
	switch s := s.(type) {
	case *ast.AssignStmt:
		return s.Tok != token.DEFINE
	case *ast.ExprStmt, *ast.IncDecStmt, *ast.SendStmt, *ast.DeferStmt, *ast.GoStmt:
		return true
	}
	return false
}

// shuffle sorts mutants by a hash of the seed and the ID. An edit of one file therefore does not reorder the mutants of the others.
func shuffle(all []mutant, seed uint64) {
	rank := func(m mutant) []byte {
		sum := sha256.Sum256(fmt.Appendf(nil, "%d %s", seed, m.id()))
		return sum[:]
	}
	slices.SortFunc(all, func(a, b mutant) int { return slices.Compare(rank(a), rank(b)) })
}
