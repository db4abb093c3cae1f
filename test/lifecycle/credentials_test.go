package lifecycle

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// Each row of the table in the manual needs its own entry in credentialKinds, with a way to use it.
func TestEveryCredentialKindIsUsed(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(filepath.Join(clustertest.Root(t), "docs", "reference", "credentials.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| KIND |")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := strings.Split(table, "\n")
	var documented []string
	used := []string{"join-secret"} // only a listed host can use it, as in the step self-replace
	for _, row := range rows[min(2, len(rows)):] {
		for kind := range strings.SplitSeq(strings.Split(row, "|")[2], ",") {
			documented = append(documented, strings.Trim(kind, " `"))
		}
	}
	for _, kind := range credentialKinds {
		if kind.use != nil || kind.request != nil {
			used = append(used, kind.name)
		}
	}
	if !slices.Equal(slices.Sorted(slices.Values(documented)), slices.Sorted(slices.Values(used))) {
		t.Errorf("the table has the kinds %q, but the test uses %q", documented, used)
	}
}
