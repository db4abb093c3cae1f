package upgrade

import (
	"encoding/json"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestGoldenMemberList uses the files of `holdfast init`, and the data directory and backups of their
// only member. After applying files/apply.yaml, an admin removed one subject, reduced the
// permissions of another, wrote the key "color", and finally deleted the backup schedule.
func TestGoldenMemberList(t *testing.T) {
	t.Parallel()
	const history = "'000001c3400dfd'"
	for name, choice := range map[string]string{
		"open":        "",
		"restore":     "restore: {code-file: code, history: " + history + "}",
		"start empty": "start-empty: " + history,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := clustertest.New(t, clustertest.Server, 1)
			m, file := c.Admin, c.Path("files", "holdfast.yaml")
			testkit.Check(t, Unpack("testdata/member-list.tar.gz", c.Dir))
			text, err := os.ReadFile(file)
			testkit.Check(t, err)
			moved := strings.NewReplacer("/srv/backups", c.Path("backups"), "m0=127.0.0.1", "m0="+m.Address(clustertest.Public), "probe:", "# probe:")
			testkit.Check(t, os.WriteFile(file, []byte(moved.Replace(string(text))+"  "+choice+"\n"), 0o600))
			if choice == "" {
				m.DataDir = c.Path("data")
			}
			m.Start("--config", file, "--seal-kek", "file:"+c.Path("files", "kek"))
			if name == "start empty" { // the join secret still yields the signer that the code names
				var s admintypes.Status
				testkit.Check(t, json.Unmarshal([]byte(m.Must("status", "-o", "json")), &s))
				m.Retry("backup", "verify", c.Path("backups"), "--code-file", "files/code", "--cluster", s.Cluster)
				return
			}
			if got := m.Must("ctl", "get", "color", "--print-value-only"); strings.TrimSpace(got) != "blue" {
				t.Errorf("color = %q, want blue", got)
			}
			out, _ := m.Run("apply", "-f", "files/apply.yaml", "--check") // exits with 3
			got := regexp.MustCompile(`(?m)^\w+ subjects\.\w+`).FindAllString(out, -1)
			if want := []string{"skipped subjects.reduced", "skipped subjects.removed"}; !slices.Equal(got, want) {
				t.Errorf("want %q, but apply printed:\n%s", want, out)
			}
		})
	}
}
