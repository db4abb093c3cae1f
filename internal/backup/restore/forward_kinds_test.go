package restore

import (
	"os"
	"regexp"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/store/caspace"
)

func TestExactlyTheMergedRowsHaveRules(t *testing.T) {
	t.Parallel()
	for _, row := range caspace.Rows() {
		if got, want := kindOf(row.Prefix).merge != nil, row.Is(caspace.Merge); got != want {
			t.Errorf("%q has a rule in package carryover or restore: %t, want %t as declared", row.Prefix, got, want)
		}
	}
}

// TestEveryTableIsClassified checks that a restore has a rule for each of the machine's own tables.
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
