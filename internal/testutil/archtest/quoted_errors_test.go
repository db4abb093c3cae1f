package archtest

import (
	"go/ast"
	"go/token"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	errorTable = regexp.MustCompile(`(?m)^\| Error \|.*(?:What to do|Solution) \|\n\|[-|]+\n((?:\|.*\n)+)`)
	quotation  = regexp.MustCompile("`([^`]+)`")
	// variablePart matches what a page writes in place of a format verb.
	variablePart = regexp.MustCompile(`…|\b[A-Z]{2,}\b|\bN\b|\d+|: `)
)

// foreignErrors are quoted messages that other programs or libraries print.
var foreignErrors = []string{"message authentication failed"}

// TestQuotedErrors checks that the messages in the first column of each error table still occur in
// the source, so that a user who searches the manual for an error finds it.
func TestQuotedErrors(t *testing.T) {
	t.Parallel()
	messages, quoted := stringLiterals(load(t)), 0
	for name, text := range repository(t) {
		if path.Ext(name) != ".md" {
			continue
		}
		for _, table := range errorTable.FindAllStringSubmatch(text, -1) {
			for row := range strings.Lines(table[1]) {
				for _, q := range quotation.FindAllStringSubmatch(strings.Split(row, "|")[1], -1) {
					if !strings.Contains(q[1], " ") || slices.Contains(foreignErrors, q[1]) {
						continue
					}
					quoted++
					if slices.ContainsFunc(variablePart.Split(q[1], -1), func(part string) bool {
						return !strings.Contains(messages, strings.TrimSpace(part))
					}) {
						t.Errorf("%s quotes %q, which the program does not print", name, q[1])
					}
				}
			}
		}
	}
	if quoted < 40 {
		t.Errorf("found only %d quoted errors; check the format of the tables", quoted)
	}
}

// stringLiterals returns the string literals of the program, one per line.
func stringLiterals(tr tree) string {
	var all strings.Builder
	for _, s := range tr.written() {
		if s.test {
			continue
		}
		ast.Inspect(s.file, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				text, _ := strconv.Unquote(lit.Value) // The parser has validated the literal.
				all.WriteString(text + "\n")
			}
			return true
		})
	}
	return all.String()
}
