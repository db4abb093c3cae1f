package upgrade

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// TestGoldenMemberList uses the files of `holdfast init`, and the data directory and backups of their
// only member.
func TestGoldenMemberList(t *testing.T) {
	t.Parallel()
	for _, start := range []string{"open", "restore", "start-empty"} {
		eachFormat(t, listName, start, func(t *testing.T, format string) {
			s, r := open(t, format, listName, time.Minute)
			s.useList()
			if !startListed(t, s.Host, start) {
				return
			}
			unchanged := func() {
				t.Helper()
				expectSkipped(t, s.Host, "cas.closed", "grants.revoked", "subjects.reduced", "subjects.removed")
				expectExported(t, s.Host)
			}
			unchanged()
			_, _ = s.Run("apply", "-f", applyFile) // it exits with 3, and must not undo the changes by hand
			if start == "open" {
				finishListed(t, s, &r)
			}
			unchanged()

			// The file still owns the entries that it has created, including those that it has lost.
			edited := "grants: {shop: {ca: web, client: true, hosts: [shop.example.com], ttl: 730d}}"
			check(t, os.WriteFile(s.Path(applyFile), []byte(edited), 0o600))
			s.Refused([]string{"apply", "-f", applyFile}, "update grants.shop", "missing subjects.kube")
			s.Must("apply", "--forget", "subjects.kube", "--forget", "subjects.reduced", "--forget", "subjects.shop")
			s.Must("apply", "-f", applyFile, "--check")
		})
		// In this data, the admin removed one subject and reduced the permissions of another.
		t.Run("development/"+start, func(t *testing.T) {
			t.Parallel()
			c := clustertest.New(t, clustertest.Server, 1)
			m := c.Admin
			m.Dir, m.DataDir = c.Dir, c.Path("data")
			m.Flags = []string{"--config", m.Path(listFile), "--seal-kek", "file:" + m.Path("files", "kek")}
			check(t, Unpack("testdata/member-list.tar.gz", c.Dir))
			check(t, os.Mkdir(m.Path("home"), 0o700))
			editList(t, m, strings.NewReplacer("/srv/backups", m.Path(scheduleDir), "m0=127.0.0.1", "m0="+m.Address(clustertest.Public), "probe:", "# probe:").Replace)
			if startListed(t, m, start) {
				expectSkipped(t, m, "subjects.reduced", "subjects.removed")
			}
		})
	}
}

func editList(t *testing.T, m *clustertest.Host, edit func(string) string) {
	t.Helper()
	text, err := os.ReadFile(m.Path(listFile))
	check(t, err)
	check(t, os.WriteFile(m.Path(listFile), []byte(edit(string(text))), 0o600))
}

// startListed starts m on its data, or with an empty disk and one of the two settings that decide
// about the existing backups. It reports whether the cluster has the golden data.
func startListed(t *testing.T, m *clustertest.Host, start string) bool {
	t.Helper()
	if start != "open" {
		full, err := filepath.Glob(m.Path(scheduleDir, "*.state.age"))
		if check(t, err); len(full) != 1 {
			t.Fatalf("found the full backups %q, want one", full)
		}
		history := "'" + strings.Split(filepath.Base(full[0]), "-")[3] + "'"
		setting := map[string]string{"restore": "{code-file: code, history: " + history + "}", "start-empty": history}[start]
		editList(t, m, func(text string) string { return text + "  " + start + ": " + setting + "\n" })
		check(t, os.RemoveAll(m.DataDir))
		check(t, os.RemoveAll(m.Path("home", ".config")))
	}
	m.Start()
	if start == "start-empty" { // the join secret still yields the signer that the code names
		var s admintypes.Status
		check(t, runJSON(m, &s, "status"))
		m.Retry("backup", "verify", m.Path(scheduleDir), "--code-file", listCodeFile, "--cluster", s.Cluster)
		return false
	}
	if got := m.Must("ctl", "get", "color", "--print-value-only"); strings.TrimSpace(got) != "blue" {
		t.Errorf("color = %q, want blue", got)
	}
	return true
}

// finishListed finishes the upgrade of a member whose admin has no certificate, and waits until its
// schedule has continued.
func finishListed(t *testing.T, s *Server, r *Record) {
	t.Helper()
	var status upgradeStatus
	check(t, runJSON(s.Host, &status, "upgrade", "status"))
	if status.FeatureLevel != r.FeatureLevel {
		t.Errorf("the feature level is %d before the upgrade is finished, want %d", status.FeatureLevel, r.FeatureLevel)
	}
	if status.Upgrade != nil {
		s.Retry("upgrade", "finish")
	}
	check(t, awaitCovered(s.Host, s.skew))
}

// expectSkipped checks that applying the admin's file would skip these entries, and change no others.
func expectSkipped(t *testing.T, m *clustertest.Host, entries ...string) {
	t.Helper()
	out, _ := m.Run("apply", "-f", applyFile, "--check") // it exits with 3
	got := regexp.MustCompile(`(?m)^\w+ (backup|(cas|subjects|grants)\.\w+)`).FindAllString(out, -1)
	got = slices.DeleteFunc(got, func(line string) bool { return strings.HasPrefix(line, "undeclared") })
	var want []string
	for _, entry := range entries {
		want = append(want, "skipped "+entry)
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		t.Errorf("want %q, but apply printed:\n%s", want, out)
	}
}

// expectExported checks that the cluster matches the file that the release has exported.
func expectExported(t *testing.T, m *clustertest.Host) {
	t.Helper()
	if _, err := m.Run("apply", "-f", exportedFile, "--check"); err != nil {
		t.Errorf("want no difference from the release's export: %v", err)
	}
}
