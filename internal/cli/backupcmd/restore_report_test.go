package backupcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/server/rebuild"
)

func TestRestoreReport(t *testing.T) {
	t.Parallel()
	at := func(minute int) time.Time { return time.Date(2030, 1, 1, 0, minute, 0, 0, time.UTC) }
	r := &rebuild.Restored{
		Loaded: &restore.Loaded{Time: at(1), Revision: 7, RevocationsUntil: at(9), Unreadable: []restore.Interval{
			{From: at(2), Until: at(3), Covered: true}, {From: at(4), Until: at(5), Cause: errors.New("wrong code")},
		}},
		Carried: &restore.Carried{
			Kept:      []carryover.Tally{{Kind: "user", Text: "deleted users", Count: 9, Names: []string{"a\nb", "c", "d", "e", "f", "g"}}},
			Uncertain: []carryover.Tally{{Kind: "role", Text: "deleted roles", Count: 1, Names: []string{"ops"}}},
			Undone:    []carryover.Undone{{Kind: "acl-conflict", Text: "it is in force"}, {Text: "it was rotated", Commands: []string{"holdfast rotate ca"}}},
		},
		Recovery: &backup.Recovery{}, Standbys: []string{"far"}, ScheduleCommand: "holdfast backup schedule /b --keep 90d",
	}
	run := func(output string) (stdout, stderr string) {
		var out, errs bytes.Buffer
		cmd := &cobra.Command{}
		cmd.SetOut(&out)
		cmd.SetErr(&errs)
		err := (&restoreFlags{output: output}).report(cmd, config.Server(), r, func(w io.Writer, _ *config.Config) error {
			_, err := fmt.Fprintln(w, "start it")
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		return out.String(), errs.String()
	}
	text, _ := run("text")
	for _, want := range []string{
		"as of 2030-01-01T00:01:00Z, revision 7\n",
		`deleted users: 9 ("a\nb", "c", "d", "e", "f", …)`,
		"later changes (docs/cluster/restore.md):\n  - it was rotated\n      holdfast rotate ca\n",
		"conflict (docs/reference/restore.md):\n  - it is in force\n",
		"00:03:00Z: files are missing\n    the state from that period was carried over from a later full backup",
		"00:05:00Z: wrong code\n    WARNING: revocations",
		"revocations after 2030-01-01T00:09:00Z are not in the backups",
		"that an admin has made:\n  deleted roles: 1 (\"ops\")",
		`again: "far"`, "--keep 90d\n", "again: holdfast rotate backup\n", "start it",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q:\n%s", want, text)
		}
	}
	text, rest := run("json")
	var got restoreReport
	if err := json.Unmarshal([]byte(text), &got); err != nil || len(got.Unreadable) != 2 || got.Kept[0].Count != 9 || !strings.Contains(rest, "start it") {
		t.Errorf("%v\n%s\n%s", err, text, rest)
	}
	r.Drill, r.Refusal = true, errors.New("a code is missing")
	for _, output := range []string{"text", "json"} {
		if text, _ := run(output); !strings.Contains(text, "a code is missing") || !strings.Contains(text, `"ops"`) {
			t.Errorf("the %s report of a drill lacks the refusal or the uncertain role:\n%s", output, text)
		}
	}
}

func TestEveryModeReportsWhereTheBackupsEnd(t *testing.T) {
	t.Parallel()
	r := &rebuild.Restored{Loaded: &restore.Loaded{RevocationsUntil: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}}
	for _, mode := range []config.Mode{config.ModeServer, config.ModeEtcd, config.ModeConsul} {
		var out strings.Builder
		if printUnknownPeriods(&out, &config.Config{Mode: mode}, r); !strings.Contains(out.String(), "after 2030-01-01T00:00:00Z") {
			t.Errorf("mode %v: got %q, want the end of the backups", mode, out.String())
		}
		replaced := &rebuild.Restored{Loaded: &restore.Loaded{Known: r.RevocationsUntil}}
		if printUnknownPeriods(&out, &config.Config{Mode: mode}, replaced); !strings.Contains(out.String(), "after the last failover") {
			t.Errorf("mode %v without a successor: got %q, want the failover", mode, out.String())
		}
	}
}

func TestInterruptedRestoreSaysSo(t *testing.T) {
	t.Setenv("HOLDFAST_BACKUP_CODE", "unused")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	root := cmdutil.NewRoot(NewRestore())
	root.SetArgs([]string{"restore", t.TempDir(), "--data-dir", t.TempDir()})
	if err := root.ExecuteContext(ctx); !errors.Is(err, errRestoreInterrupted) {
		t.Errorf("got %v", err)
	}
}
