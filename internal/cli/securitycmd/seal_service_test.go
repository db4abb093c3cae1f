//go:build linux

package securitycmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/service"
)

// fakeUnit runs a real data directory as systemd would: with a copy of the key file that is made at
// each start. The member cannot replace that copy, because it is reached through a symbolic link.
type fakeUnit struct {
	t       *testing.T
	dir     string
	data    *datadir.Dir
	budget  int // calls until the command is killed; negative for no limit
	refuses bool
}

var errKilled = fault.New(fault.Conflict, "killed")

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newFakeUnit(t *testing.T) *fakeUnit {
	u := &fakeUnit{t: t, dir: t.TempDir(), budget: -1}
	check(t, os.WriteFile(string(u.file()), seal.NewKeyText().Reveal(), 0o400))
	check(t, os.Symlink("copy", filepath.Join(u.dir, "credential")))
	u.boot()
	t.Cleanup(func() { check(t, u.data.Close()) })
	return u
}

func (u *fakeUnit) file() service.KeyFile {
	return service.KeyFile(filepath.Join(u.dir, "sealing.key"))
}

func (u *fakeUnit) boot() {
	if u.data != nil {
		check(u.t, u.data.Close())
	}
	text, err := u.file().Text()
	check(u.t, errors.Join(err, os.RemoveAll(filepath.Join(u.dir, "copy")), os.WriteFile(filepath.Join(u.dir, "copy"), text, 0o400)))
	c := config.Server()
	c.DataDir, c.Seal.KEK = filepath.Join(u.dir, "data"), "file:"+filepath.Join(u.dir, "credential")
	env := datadir.System(slog.New(slog.DiscardHandler))
	env.UserConfigDir = ""
	u.data, err = datadir.Open(c, env)
	check(u.t, err)
	u.data.Keys().Start()
}

// step runs f unless the command is killed before it. The command may also be killed after f.
func (u *fakeUnit) step(f func()) error {
	for _, part := range []func(){f, func() {}} {
		if u.budget == 0 {
			return errKilled
		}
		u.budget--
		part()
	}
	return nil
}

func (u *fakeUnit) CheckRestart(ctx context.Context) error { return u.CheckQuorum(ctx) }

func (u *fakeUnit) CheckQuorum(context.Context) error {
	if u.refuses {
		return errors.New("no quorum")
	}
	return u.step(func() {})
}

func (u *fakeUnit) Cycle(context.Context) error { return u.step(u.boot) }

func (u *fakeUnit) AllowTPM(context.Context, string) (string, error) {
	return "", errors.New("unexpected")
}

func (u *fakeUnit) rotate(to string) (sealResult, error) {
	k := memberKeyring(func(ctx context.Context, q admintypes.SealRequest) (s admintypes.SealState, err error) {
		if killed := u.step(func() { s, err = u.data.Keys().Do(ctx, q) }); killed != nil {
			return s, killed
		}
		return s, err
	}, "")
	k.pace.poll /= 32
	r := &sealRotation{kek: true, to: to, request: admintypes.SealRequest{Op: admintypes.SealRotateKEK, To: to}}
	return (&serviceRotation{sealRotation: r, unit: u, file: u.file(), k: k, w: io.Discard, stderr: io.Discard}).perform(u.t.Context())
}

// TestServiceRotationSurvivesInterruption kills the command before and after each of its first
// steps. The service must start at that point, and the same command must complete the change.
func TestServiceRotationSurvivesInterruption(t *testing.T) {
	t.Parallel()
	for i := range 4 * 9 {
		budget, reboot, move := 1+i/4, i%2 == 1, i%4 >= 2
		t.Run(fmt.Sprintf("calls=%d,reboot=%t,move=%t", budget, reboot, move), func(t *testing.T) {
			t.Parallel()
			u, to := newFakeUnit(t), ""
			if move {
				to = "file:" + filepath.Join(u.dir, "other.key")
			}
			old, err := u.file().Text()
			check(t, err)
			u.budget = budget
			if _, err := u.rotate(to); err == nil {
				t.Fatal("the killed command succeeded")
			}
			if u.budget = -1; reboot {
				u.boot()
			}
			r, err := u.rotate(to)
			check(t, err)
			if r.Outcome != outcomeComplete && r.Outcome != outcomeUnchanged || r.Pending != nil || len(r.Slots) != 1 || r.Slots[0].ID == 0 || r.Generation < 2 {
				t.Errorf("%s: %+v", r.Outcome, r.SealState)
			}
			u.boot()
			kept, err := filepath.Glob(string(u.file()) + ".*")
			if check(t, err); len(kept) == 0 || kept[0] == u.file().New() {
				t.Fatalf("the files beside the key are %q", kept)
			}
			if text, err := os.ReadFile(kept[0]); err != nil || string(text) != string(old) {
				t.Errorf("%s does not contain the first key (%v)", kept[0], err)
			}
		})
	}
}

func TestServiceRotationRefusals(t *testing.T) {
	t.Parallel()
	u := newFakeUnit(t)
	_, err := u.rotate("tpm:" + filepath.Join(u.dir, "tpm"))
	wantError(t, "a TPM", err, "requires a confirmed recovery code")
	u.refuses = true
	_, err = u.rotate("")
	wantError(t, "no quorum", err, "the KEK was not changed")
	if s := u.data.Keys().State(); len(s.Slots) != 1 || s.Generation != 1 {
		t.Errorf("the keyring has changed: %+v", s)
	}
}
