package node_test

import (
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestForeignNames: foreign files in the directories of a member are neither deleted nor read, and do not prevent a start.
func TestForeignNames(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Start()
	inprocess.Put(t, inprocess.Dial(t, m), "k", "v")
	m.Stop()
	dir := m.Config.DataDir
	copied := func(from, to string) string {
		data, err := os.ReadFile(filepath.Join(dir, from))
		testkit.Check(t, err)
		testkit.Check(t, os.WriteFile(filepath.Join(dir, to), data, 0o600))
		return to
	}
	first, err := filepath.Glob(filepath.Join(dir, "audit", "*.audit"))
	testkit.Check(t, err)
	record := filepath.Join("audit", filepath.Base(first[0]))
	manifest, err := filepath.Glob(filepath.Join(dir, "state-1", "MANIFEST-*"))
	testkit.Check(t, err)
	names := []string{
		copied("KEYRING", "KEYRING.bak"), copied("CURRENT", "CURRENT.bak"), copied("CURRENT", "CURRENT~"), copied("pki/member", "pki/member.bak"), copied("pki/member", "pki/member~"),
		copied("log/0000000000000001.seg", "log/0000000000000001.seg.bak"), copied("log/0000000000000001.seg", "log/copy of 1.seg"),
		copied("log/0000000000000001.seg", "log/1.seg"), copied("log/0000000000000001.seg", "log/.0000000000000001.seg.swp"),
		copied(record, record+".bak"), copied(record, "audit/copy.audit"), copied(record, "audit/1.audit"),
		copied(filepath.Join("state-1", filepath.Base(manifest[0])), filepath.Join("state-1", filepath.Base(manifest[0])+".bak")),
	}
	for _, d := range []string{"state-1.bak", "state-01", "state-", "state-x", "lost+found", "log/lost+found", "audit/lost+found", "pki/lost+found", "state-1/lost+found"} {
		testkit.Check(t, os.Mkdir(filepath.Join(dir, d), 0o700))
		testkit.Check(t, os.WriteFile(filepath.Join(dir, d, "file"), []byte("somebody's"), 0o600))
		names = append(names, filepath.Join(d, "file"))
	}
	testkit.Check(t, os.Mkdir(filepath.Join(dir, "state-7"), 0o700)) // a leftover of its own

	for range 2 {
		m.Start()
		inprocess.WantKey(t, inprocess.Dial(t, m), "k", "v")
		m.Stop()
	}
	for _, name := range names {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Errorf("removed: %v", err)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "state-7")); err == nil {
		t.Error("a leftover of a snapshot that never came to count is still there")
	}
	d, err := datadir.OpenExisting(m.Config, m.Env.DataDir())
	testkit.Check(t, err)
	defer d.Close()
	testkit.Check(t, d.Scrub(t.Context(), datadir.Unlimited, func(f seal.Finding) { t.Errorf("the scrub calls %s %s", f.Path, f.Kind) }))
	_, err = d.ReadAudit(func(audit.Event) error { return nil })
	testkit.Check(t, err)
}
