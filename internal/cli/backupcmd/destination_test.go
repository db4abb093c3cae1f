package backupcmd

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func TestGuessedWordIsNoPath(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"backup show":                     "holdfast backup list",
		"backup create now":               "write ./now",
		"backup lsit":                     "did you mean list?",
		"backup list s3:/b":               "did you mean s3://b?",
		"backup prune S3://b --cluster 1": "did you mean s3://b?",
		"backup verify gs://b":            "storage.googleapis.com",
		"backup verfy":                    "did you mean verify?",
		"backup Status":                   "did you mean status?",
		"backup create s3:/b/p":           "did you mean s3://b/p?",
		"backup create user@host:path":    "another host",
		"backup schedule off":             "holdfast backup schedule none",
		"backup schedule status":          "holdfast backup status",
		"backup schedule daily":           "--every",
		"backup schedule noen":            "write ./noen",
		"backup schedule s3:b":            "did you mean s3://b?",
		"backup schedule":                 "holdfast backup status",
		"backup schedule none --keep 1d":  "cannot be combined with other settings",
		"backup create - -o json":         "written to standard output",
	} {
		root := cmdutil.NewRoot(NewBackup())
		root.SetArgs(strings.Fields(line))
		if err := root.ExecuteContext(t.Context()); !errors.Is(err, cmdutil.ErrUsage) || !strings.Contains(err.Error(), want) {
			t.Errorf("holdfast %s: %v, want a usage error with %q", line, err, want)
		}
	}
}

func TestPathsThatStayPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.Mkdir("export", 0o700), os.Mkdir("off", 0o700)); err != nil {
		t.Fatal(err)
	}
	cmd := NewBackup()
	cmd.SetContext(t.Context())
	for _, c := range []struct {
		check func(*cobra.Command, string) error
		args  string
	}{
		{checkBackupDestination, "./list list/ nightly.backup nightly first b status2 export - etcd-04:00 s3://b"},
		{checkScheduleDestination, "./off /mnt/b new/dir nightly-backups export s3://b"},
		{checkScheduleMove, "./off /mnt/b new/dir export s3://b"},
	} {
		for _, arg := range strings.Fields(c.args) {
			if err := c.check(cmd, arg); err != nil {
				t.Errorf("%s: %v", arg, err)
			}
		}
	}
	if checkScheduleMove(cmd, "halt") == nil {
		t.Error("an unknown word moves a schedule")
	}
	if checkScheduleDestination(cmd, "off") == nil {
		t.Error("the directory of an earlier wrong guess makes off a path")
	}
}
