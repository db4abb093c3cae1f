package backupcmd

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup/undo"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestScratchEngineWritesNeitherPlaintextNorItsKey(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	e, err := openScratchEngine(dir, os.Stderr)
	if err != nil {
		t.Fatal(err)
	}
	const secret = "Zq8vXk2LmT0pWc7R"
	b := e.NewBatch()
	b.Set([]byte("\x00"+secret), []byte(secret))
	if err := errors.Join(e.Apply(b), b.Close(), e.Flush(), e.Close()); err != nil {
		t.Fatal(err)
	}
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		if bytes.Contains(content, []byte(secret)) || strings.Contains(path, "KEYRING") {
			t.Errorf("%s has plaintext or a key, want only encrypted data", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestInterruptedUndoPrintsTheCommandThatFinishes(t *testing.T) {
	t.Parallel()
	u := undoCommand{cmd: NewUndo(), report: undoReport{Revision: 7, Written: &admintypes.UndoResult{Restored: 2}}}
	u.job.Since = 9
	u.job.Selectors = []undo.Selector{{Key: "a b,c"}, {Key: "z", Exact: true}, {Key: "a/"}}
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	u.cmd.SetContext(ctx)
	if err := u.cmd.ParseFlags([]string{"--at", "10m ago", "--prefix", "a b,c", "--exact-key", "z", "--prefix", "a/", "--dry-run", "--revert-changed", "--user", "root:secret", "--cert", "c.pem"}); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	err := u.printWritten(&out, ctx.Err())
	want := "holdfast undo --at 7 --keep-after 9 --prefix 'a b,c' --exact-key z --prefix a/ --client-cert c.pem --revert-changed --user root --yes\n"
	if err == nil || !strings.HasSuffix(out.String(), want) {
		t.Errorf("got %q and the error %v, want an error and the command %q", out.String(), err, want)
	}
}

// finishUndo runs an undo of one deleted key whose write ends with result. It returns the holds that the
// command has sent, and its output.
func finishUndo(t *testing.T, result error) (holds []admintypes.UndoHold, output string) {
	t.Helper()
	u := undoCommand{cmd: NewUndo(), yes: true, report: undoReport{Source: "history", Revision: 7}}
	u.job.Selectors = []undo.Selector{{Key: "a/"}}
	u.job.Then = func(context.Context, admintypes.UndoScope, []byte) (admintypes.UndoPage, error) {
		return admintypes.UndoPage{Keys: []admintypes.UndoKey{{Key: []byte("a/k")}}}, nil
	}
	u.members = api.CallerFunc(func(_ context.Context, q api.Request) error {
		switch body := q.Body.(type) {
		case admintypes.UndoHold:
			holds = append(holds, body)
			q.Into.(*admintypes.UndoHeld).Held = body.Revision > 0
		case admintypes.UndoWrite:
			if len(body.Changes) > 0 {
				return result
			}
		}
		return nil
	})
	var out strings.Builder
	u.cmd.SetContext(t.Context())
	u.cmd.SetOut(&out)
	u.cmd.SetErr(&out)

	if err := u.preview(t.Context(), 7); err != nil {
		t.Fatal(err)
	}
	if err := u.finish(t.Context()); !errors.Is(err, result) {
		t.Fatalf("the undo has returned %v, want %v", err, result)
	}
	u.endHold()
	return holds, out.String()
}

func TestUndoThatAQuotaStopsHoldsItsHistoryUntilItIsFinished(t *testing.T) {
	t.Parallel()
	holds, output := finishUndo(t, state.ErrNoSpace)
	if len(holds) != 3 || !holds[1].Stopped || holds[1].Revision != 7 || holds[2].ID == holds[1].ID {
		t.Fatalf("got the holds %+v, want a lasting hold before the command's own hold ends", holds)
	}
	if !strings.Contains(output, "That history is kept until") {
		t.Errorf("the output does not say how long the history is kept:\n%s", output)
	}

	stopped := holds[1]
	holds, _ = finishUndo(t, nil)
	if len(holds) != 3 || holds[1].ID != stopped.ID || holds[1].Revision != 0 {
		t.Errorf("got the holds %+v, want the end of %+v", holds, stopped)
	}
}

func TestCommandThatListsTheKeysReachesTheSameCluster(t *testing.T) {
	t.Parallel()
	const etcd, consul = admintypes.KeyspaceEtcd, admintypes.KeyspaceConsulKV
	for _, c := range []struct{ keyspace, other, flags, want string }{
		{etcd, consul, "--context b", "holdfast ctl --context b get '' --prefix --keys-only --rev 7"},
		{etcd, "", "--endpoints https://b --cert c --key k --user root:secret",
			"holdfast ctl get '' --prefix --keys-only --rev 7 --endpoints https://b --cert c --key k --user root"},
		{consul, etcd, "--context b", "holdfast consul kv get -keys -recurse -context b"},
		{consul, etcd, "--endpoints https://b", ""},
		{consul, "", "--endpoints https://b,https://c --cacert ca", "holdfast consul kv get -keys -recurse -http-addr https://b -ca-file ca"},
	} {
		u := undoCommand{cmd: new(cobra.Command), report: undoReport{Keyspace: c.keyspace, Source: "history", Revision: 7}}
		u.point.Other = c.other
		u.plan.Unmatched = []undo.Selector{{Key: "a/"}}
		u.connection.AddFlags(u.cmd)
		u.connection.AddUserFlag(u.cmd)
		if err := u.cmd.ParseFlags(strings.Fields(c.flags)); err != nil {
			t.Fatal(err)
		}

		var out strings.Builder
		u.printUnmatched(&out)
		if _, got, _ := strings.Cut(strings.TrimSpace(out.String()), "run: "); got != c.want {
			t.Errorf("%s with %s: got the command %q, want %q", c.keyspace, c.flags, got, c.want)
		}
	}
}
