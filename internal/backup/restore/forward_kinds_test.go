package restore

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// classified reports whether rowKinds has a line for the rows that begin with prefix, or for a part
// of them.
func classified(prefix string) bool {
	return slices.ContainsFunc(rowKinds, func(k rowKind) bool {
		return strings.HasPrefix(prefix, k.prefix) || strings.HasPrefix(k.prefix, prefix)
	})
}

// rowLiterals calls each with the string literals of a file that can begin a key: constants,
// conversions to []byte, formats of Appendf, and arguments of secretKey.
func rowLiterals(file *ast.File, each func(at token.Pos, text string)) {
	first := func(e ast.Expr, prefix string) {
		for {
			sum, ok := e.(*ast.BinaryExpr)
			if !ok {
				break
			}
			e = sum.X
		}
		if lit, ok := e.(*ast.BasicLit); ok && lit.Kind == token.STRING {
			text, _ := strconv.Unquote(lit.Value)
			each(lit.Pos(), prefix+text)
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec:
			for i, value := range n.Values {
				if !strings.HasPrefix(strings.ToLower(n.Names[i].Name), "method") { // calls between members
					first(value, "")
				}
			}
		case *ast.CallExpr:
			switch f := n.Fun.(type) {
			case *ast.ArrayType:
				first(n.Args[0], "")
			case *ast.SelectorExpr:
				if f.Sel.Name == "Appendf" {
					first(n.Args[1], "")
				}
			case *ast.Ident:
				if f.Name == "secretKey" {
					first(n.Args[0], "secret/")
				}
			}
		}
		return true
	})
}

// TestEveryRowIsClassified looks for keys in the source of every package that uses SpaceCA, and in
// the description of the format.
func TestEveryRowIsClassified(t *testing.T) {
	t.Parallel()
	notRows := []string{"application/", "text/", "acme-tls/1", "core/keyring", agentPrefix} // forward_agents.go handles the last
	notRows = append(notRows, "reopen/")                                                    // in SpaceSystem; concerns only the log of the cluster that wrote it
	notRows = append(notRows, "gossip-report/")                                             // in SpaceSystem; agents report again
	key := regexp.MustCompile(`^[a-z][a-z-]*/[a-z/-]*`)
	sources, usesSpace := map[string][]string{}, map[string]bool{}
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		dir := filepath.Dir(path)
		sources[dir] = append(sources[dir], path)
		usesSpace[dir] = usesSpace[dir] || strings.Contains(string(text), "SpaceCA") || strings.Contains(string(text), "caspace.")
		return err
	})
	check(t, err)
	found := 0
	for dir, paths := range sources {
		for _, path := range paths {
			if !usesSpace[dir] || dir == filepath.Join("..", "..", "server", "adminapi") { // its literals are routes
				break
			}
			positions := token.NewFileSet()
			file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
			check(t, err)
			rowLiterals(file, func(at token.Pos, text string) {
				prefix := key.FindString(text)
				if prefix == "" || slices.ContainsFunc(notRows, func(p string) bool { return strings.HasPrefix(text, p) }) {
					return
				}
				if found++; !classified(prefix) {
					t.Errorf("%s: decide in rowKinds or carryover.Kinds what a restore does with the rows %q", positions.Position(at), prefix)
				}
			})
		}
	}
	page, err := os.ReadFile("../../../docs/formats/pki.md")
	check(t, err)
	_, table, _ := strings.Cut(string(page), "## Rows in the space `ca`")
	table, _, _ = strings.Cut(table, "\n## ")
	documented := regexp.MustCompile("(?m)^\\| `([a-z/-]+)").FindAllStringSubmatch(table, -1)
	for _, row := range documented {
		if !classified(row[1]) {
			t.Errorf("docs/formats/pki.md: decide in rowKinds or carryover.Kinds what a restore does with the rows %q", row[1])
		}
	}
	if found < len(rowKinds)/2 || len(documented) < len(rowKinds)/2 {
		t.Errorf("only %d keys in the source and %d in the description: the search is broken", found, len(documented))
	}
}

// TestEveryTableIsClassified does the same for the machine's own rows.
func TestEveryTableIsClassified(t *testing.T) {
	t.Parallel()
	decided := []string{
		"Auth", "User", "Role", // forward_users.go
		"Access", // forward_access.go
		// state.NewCluster deletes or replaces these.
		"Cluster", "Applied", "Member", "Removed", "Alarm", "Window", "Refusals", "Skipped", "Progress", "ReadOnly", "Term",
	}
	text, err := os.ReadFile("../../store/state/rows.go")
	check(t, err)
	tables := regexp.MustCompile(`(?m)^\ttable(\w+) += '`).FindAllStringSubmatch(string(text), -1)
	for _, table := range tables {
		if !slices.Contains(decided, table[1]) {
			t.Errorf("decide what a restore does with table%s", table[1])
		}
	}
	if len(tables) < len(decided) {
		t.Errorf("found only %d tables", len(tables))
	}
}
