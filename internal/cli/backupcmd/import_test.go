package backupcmd

import (
	"io"
	"path/filepath"
	"strings"
	"testing"
)

// TestImportWarnsAboutUnusedFlags checks that a flag of the other import mode causes a warning.
// Each command then fails on a missing file or key, before it connects or writes anything.
func TestImportWarnsAboutUnusedFlags(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing")
	running := []string{"--from", "https://127.0.0.1:1", "--client-cert", missing}
	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{missing, "--when-idle", "10s"}, "warning: --when-idle has no effect without --from\n"},
		{[]string{missing, "--wal-dir", missing}, ""},
		{append([]string{"--when-idle", "10s"}, running...), ""},
	} {
		var stderr strings.Builder
		cmd := newImportEtcd()
		cmd.SilenceErrors, cmd.SilenceUsage = true, true
		cmd.SetOut(io.Discard)
		cmd.SetErr(&stderr)
		cmd.SetArgs(append(test.args, "--data-dir", filepath.Join(t.TempDir(), "data")))
		if err := cmd.ExecuteContext(t.Context()); err == nil || stderr.String() != test.want {
			t.Errorf("%q: got error %v and stderr %q, want an error and %q", test.args, err, stderr.String(), test.want)
		}
	}
}

func TestImportOfRunningEtcdRefusesWALDir(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing")
	cmd := newImportEtcd()
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	cmd.SetArgs([]string{"--from", "https://127.0.0.1:1", "--client-cert", missing, "--wal-dir", missing, "--data-dir", missing})
	if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), "--wal-dir cannot be used") {
		t.Errorf("got %v", err)
	}
}
