package doctor

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write the table of findings into docs/reference/doctor.md instead of comparing it")

// TestPage: the page has the table of findings as the code has it.
func TestPage(t *testing.T) {
	t.Parallel()
	page := filepath.Join("..", "..", "..", "docs", "reference", "doctor.md")
	data, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	const heading = "## Findings\n\n"
	before, _, ok := strings.Cut(string(data), heading)
	if !ok {
		t.Fatal("the page has no section Findings at its end")
	}
	want := before + heading + findingsTable()
	if *rewrite {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(data) != want {
		t.Error("docs/reference/doctor.md does not have the table of the code; run: go test ./internal/clients/doctor -run TestPage -rewrite")
	}
}

func findingsTable() string {
	var b strings.Builder
	cell := func(text string) string { return strings.ReplaceAll(text, "|", `\|`) }
	b.WriteString("Except for the findings of an incomplete audit, `doctor` also prints the risk, the fix, and what Holdfast does instead.\n")
	var systems []string
	rows := map[string]string{}
	for _, r := range rules() {
		if rows[r.systems] == "" {
			systems = append(systems, r.systems)
		}
		rows[r.systems] += fmt.Sprintf("| `%s` | %s | %s |\n", r.name, r.severity, cell(r.what))
	}
	for _, name := range systems {
		fmt.Fprintf(&b, "\n| Finding (%s) | Severity | Condition |\n|---|---|---|\n%s", name, rows[name])
	}
	return b.String()
}

// TestRules: each finding has a name of its own and says everything.
func TestRules(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, r := range rules() {
		if seen[r.name] || r.name == "" {
			t.Errorf("%q is there twice", r.name)
		}
		seen[r.name] = true
		if r.systems == "" || r.severity == "" || r.what == "" || r.why == "" || r.change == "" || r.holdfast == "" {
			t.Errorf("%s does not say everything", r.name)
		}
	}
}
