package securitycmd

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// scripted returns a keyring that gives the answers in order and then repeats the last answer. An
// answer is a state or an error. Every request must name the member.
func scripted(t *testing.T, member string, answers ...any) *keyring {
	k := memberKeyring(func(_ context.Context, q admintypes.SealRequest) (admintypes.SealState, error) {
		if q.Member != member {
			t.Errorf("a request for %s went to %q", member, q.Member)
		}
		next := answers[0]
		if len(answers) > 1 {
			answers = answers[1:]
		}
		if err, ok := next.(error); ok {
			return admintypes.SealState{}, err
		}
		return next.(admintypes.SealState), nil
	}, member)
	k.pace = pace{poll: time.Microsecond, outage: time.Minute, blocked: time.Minute}
	return k
}

func generations(r *admintypes.SealReencryption, numbers ...uint32) admintypes.SealState {
	s := admintypes.SealState{Reencryption: r, Generation: numbers[len(numbers)-1], Slots: []admintypes.SealSlot{{ID: 1, InUse: true}}}
	for _, n := range numbers {
		s.Generations = append(s.Generations, admintypes.SealGeneration{Number: n})
	}
	return s
}

func wantError(t *testing.T, name string, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error()+"; "+cmdutil.HintOf(err), want) {
		t.Errorf("%s: got %v, want %q", name, err, want)
	}
}

func TestRotationSucceedsOnlyWhenComplete(t *testing.T) {
	t.Parallel()
	working, done := generations(&admintypes.SealReencryption{Files: 2}, 1, 2), generations(nil, 2)
	blocked := generations(&admintypes.SealReencryption{Files: 2, Blocked: "disk\x1b[2Jfull"}, 1, 2)
	denied := fault.New(fault.Denied, "permission denied")
	for name, c := range map[string]struct {
		answers   []any
		impatient bool
		want      string
	}{
		"a restart":               {[]any{working, syscall.ECONNREFUSED, admintypes.ErrSealSilent, working, done}, false, ""},
		"blocked for a moment":    {[]any{working, blocked, blocked, done}, false, ""},
		"a generation remains":    {[]any{generations(nil, 1, 2), denied}, false, "permission denied"},
		"the member stays down":   {[]any{working, admintypes.ErrSealSilent}, true, "the result is unknown"},
		"blocked permanently":     {[]any{blocked}, true, `re-encryption is blocked: "disk\x1b[2Jfull"`},
		"another directory":       {[]any{working, generations(nil, 1)}, false, "was replaced"},
		"no answer to the change": {[]any{io.EOF}, false, "to see whether the change was made"},
	} {
		k := scripted(t, "a", c.answers...)
		if c.impatient {
			k.pace.outage, k.pace.blocked = 0, 0
		}
		var out strings.Builder
		_, err := new(sealRotation).rotate(t.Context(), &out, &out, k)
		wantError(t, name, err, c.want)
		if strings.Contains(out.String(), "is complete") != (c.want == "") || strings.Contains(out.String(), "\x1b") {
			t.Errorf("%s: %q", name, &out)
		}
	}
}

func TestInterruptedRotation(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for stopped, want := range map[bool]string{false: "the member continues", true: "start the member"} {
		k := scripted(t, "a", generations(&admintypes.SealReencryption{}, 1, 2))
		k.stopped = stopped
		_, err := new(sealRotation).rotate(ctx, io.Discard, io.Discard, k)
		wantError(t, "interrupted", err, want)
	}
}

func TestVerifyResults(t *testing.T) {
	t.Parallel()
	good, locked := generations(nil, 1), generations(nil, 1)
	locked.Slots[0].InUse = false
	partly := good
	partly.Problems = []admintypes.SealProblem{{Reason: problem.KeyProviderUnavailable.Reason}}
	with := func(v admintypes.SealVerification) admintypes.SealState {
		return admintypes.SealState{Slots: good.Slots, Verification: &v}
	}
	running, finished := with(admintypes.SealVerification{Running: true}), with(admintypes.SealVerification{})
	partly.Verification, locked.Verification = finished.Verification, finished.Verification
	unreadable := locked
	unreadable.Problems, unreadable.Verification = []admintypes.SealProblem{{Reason: problem.KEKSourceMismatch.Reason}}, running.Verification
	for name, c := range map[string]struct {
		answers []any
		want    string
	}{
		"intact":           {[]any{running, finished}, ""},
		"a restart":        {[]any{running, io.EOF, good, running, finished}, ""},
		"endless restarts": {[]any{good}, "keeps restarting"},
		"a finding":        {[]any{with(admintypes.SealVerification{Findings: []admintypes.SealFinding{{Path: "x"}}})}, "1 files failed"},
		"unfinished":       {[]any{with(admintypes.SealVerification{Error: "EIO"})}, "did not finish"},
		"one of two keys":  {[]any{running, partly}, "might not open"},
		"a remembered key": {[]any{unreadable, finished}, "does not open the keyring"},
		"another key":      {[]any{running, locked}, "does not open the keyring"},
	} {
		var out strings.Builder
		_, err := scripted(t, "a", c.answers...).verify(t.Context(), &out, io.Discard, 0)
		if wantError(t, name, err, c.want); strings.Contains(out.String(), "are authentic") != (c.want == "") {
			t.Errorf("%s: %q", name, &out)
		}
	}
}

func TestAllMembersNamesTheRest(t *testing.T) {
	t.Parallel()
	for stop, want := range map[bool]string{true: "complete failed not-reached", false: "complete failed complete"} {
		cmd := &cobra.Command{}
		cmd.SetContext(t.Context())
		cmd.SetErr(io.Discard)
		r := &sealRotation{all: true}
		rings := []*keyring{scripted(t, "a", generations(nil, 2)), scripted(t, "b", admintypes.ErrSealSilent), scripted(t, "c", generations(nil, 2))}
		results, err := r.runEach(cmd, rings, stop, func(ctx context.Context, k *keyring) (sealResult, error) {
			return r.rotate(ctx, io.Discard, io.Discard, k)
		})
		var got []string
		for _, result := range results {
			got = append(got, result.Outcome)
		}
		wantError(t, want, err, "failed on these members: b")
		if strings.Join(got, " ") != want || strings.Contains(err.Error(), "did not reach these members: c") != stop {
			t.Errorf("got %q and %v, want %s", got, err, want)
		}
	}
}

func TestAbsoluteLocation(t *testing.T) {
	t.Parallel()
	cwd, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for location, want := range map[string]string{
		"file:a.key":         "file:" + filepath.Join(cwd, "a.key"),
		"env:KEY":            "env:KEY",
		"kms:p.sock":         "kms:" + filepath.Join(cwd, "p.sock"),
		"kms:unix:///p.sock": "kms:unix:///p.sock",
		"tpm:t.sock?pcrs=7":  "tpm:" + filepath.Join(cwd, "t.sock") + "?pcrs=7",
		"transit:https://v.example/transit/k?token-file=t&ca-file=/ca": "transit:https://v.example/transit/k?token-file=" + filepath.Join(cwd, "t") + "&ca-file=/ca",
		"recovery-file:code": "", "a.key": "", "kms:/p.sock?colour=red": "",
	} {
		if got, err := absoluteLocation(&cobra.Command{}, location); got != want || errors.Is(err, cmdutil.ErrUsage) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", location, got, err, want)
		}
	}
}

func TestRootIsRefusedInAnotherUsersDirectory(t *testing.T) {
	t.Parallel()
	const refused, opened = "who could not read the files that root would write", "is empty"
	for users, want := range map[userIDs]string{{0, 1000}: refused, {0, 0}: opened, {1000, 1000}: opened} {
		o, cmd := offlineFlags{dataDir: t.TempDir(), users: &users}, new(cobra.Command)
		wantError(t, "debug", withState(&o, cmd, nil), want)
		wantError(t, "a change", (&sealTarget{offline: o, changes: true}).withDirectory(cmd, nil), want)
		wantError(t, "status", (&sealTarget{offline: o}).withDirectory(cmd, nil), opened)
	}
}
