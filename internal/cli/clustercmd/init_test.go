package clustercmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func runInit(out io.Writer, dir string, args ...string) error {
	cmd := NewInit()
	cmd.SilenceUsage = true
	cmd.SetOut(out)
	cmd.SetErr(io.Discard)
	cmd.SetArgs(append([]string{"-o", "json", "--out", dir}, args...))
	return cmd.Execute()
}

func TestInitShowsCodeOnceAndOverwritesNothing(t *testing.T) {
	t.Parallel()
	for _, form := range []string{"--hosts=a,b=10.0.0.2,c=[fd00::3]:3378", "--helm"} {
		dir := t.TempDir()
		const to = "--backup-to=/mnt/backups #1"
		reader, closed := io.Pipe()
		reader.Close()
		err := runInit(closed, dir, form, to)
		if left, _ := filepath.Glob(filepath.Join(dir, "*.yaml*")); err == nil || len(left) > 0 {
			t.Fatalf("without showing the code: %v, files %q", err, left)
		}
		run := func() (r initResult, content string) {
			var out bytes.Buffer
			testkit.Check(t, runInit(&out, dir, form, to))
			testkit.Check(t, json.Unmarshal(out.Bytes(), &r))
			for i, name := range r.Files {
				data, err1 := os.ReadFile(name)
				info, err2 := os.Stat(name)
				testkit.Check(t, errors.Join(err1, err2))
				if content += string(data); i > 0 && info.Mode() != 0o600 {
					t.Errorf("%s has mode %v, want 0600", name, info.Mode())
				}
			}
			return r, content
		}
		first, before := run()
		if !first.Changed || strings.Contains(before, first.Code) {
			t.Errorf("%+v: want a code that is in no file", first)
		}
		if runInit(io.Discard, dir, form) == nil || runInit(io.Discard, dir, form, to, "--hosts=d") == nil {
			t.Error("a run with other flags succeeded")
		}
		if second, after := run(); second.Changed || second.Code != "" || second.CodeID != first.CodeID || after != before {
			t.Errorf("the second run changed something: %+v", second)
		}
		testkit.Check(t, os.Remove(first.Files[len(first.Files)-1]))
		if runInit(io.Discard, dir, form, to) == nil {
			t.Error("a missing secret was ignored or replaced")
		}
	}
}

func TestInitWritesDatacenterAndDomain(t *testing.T) {
	t.Parallel()
	for _, form := range []string{"--hosts=a", "--helm"} {
		o := initFlags{dir: t.TempDir(), helm: form == "--helm"}
		testkit.Check(t, runInit(io.Discard, o.dir, form, "--datacenter=NO", "--domain=sd.example."))
		c, err := o.existing(o.files()[0])
		testkit.Check(t, err)
		if c.Datacenter != "no" || c.Domain != "sd.example" {
			t.Errorf("%s: the file has %q and %q, want no and sd.example", form, c.Datacenter, c.Domain)
		}
		testkit.Check(t, runInit(io.Discard, o.dir, form, "--datacenter=no", "--domain=sd.example"))
		if err := runInit(io.Discard, o.dir, form); err == nil || !strings.Contains(err.Error(), "another datacenter") {
			t.Errorf("%s: a run without the names returned %v, want a refusal", form, err)
		}
	}
}

func TestInitRejectsBadFlagsBeforeWriting(t *testing.T) {
	t.Parallel()
	for _, args := range []string{
		"", "--helm --hosts=a", "--hosts=a,a", "--hosts=a,,b", "--hosts=https://a", "--helm --backup-to=", "--helm --backup-to=relative", "--helm --datacenter=new.york", "--helm --domain=.",
		"--helm --backup-to=s3://u:hunter2@b", "--helm --backup-to=s3://b?secret=hunter2", "--helm --backup-to=s3://b?endpoint=http://u:hunter2@127.0.0.1",
	} {
		dir := filepath.Join(t.TempDir(), "new")
		err := runInit(io.Discard, dir, strings.Fields(args)...)
		if _, gone := os.Stat(dir); err == nil || !errors.Is(gone, fs.ErrNotExist) || strings.Contains(backupplan.Reason(err), "hunter2") {
			t.Errorf("%s: %v; want an error without a secret, and no directory", args, err)
		}
	}
}
