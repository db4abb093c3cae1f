package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/providertest"
)

func newListed(t *testing.T, locations ...string) *keyed {
	return newKeyed(t, func(key string) { writeKey(t, key, strings.Join(locations, "\n")) })
}

func (k *keyed) wantSlots(want ...string) {
	k.t.Helper()
	var got []string
	for _, s := range k.do(request{Op: admintypes.SealStatus}).Slots {
		got = append(got, s.Key)
	}
	if !slices.Equal(got, want) {
		k.t.Fatalf("slots %q, want %q", got, want)
	}
}

func TestMoveBetweenCloudKeys(t *testing.T) {
	t.Parallel()
	for _, state := range []providertest.KeyState{providertest.Enabled, providertest.Disabled, providertest.Unreachable} {
		var cloud providertest.Cloud
		a, b := cloud.Plugin(t, "a"), cloud.Plugin(t, "b")
		k := newListed(t, a)
		cloud.Set("a", state)
		k.do(request{Op: admintypes.SealRotateKEK, To: b})
		k.wantSlots(b)
		if cloud.Only("a"); k.opensWith(a) {
			t.Errorf("state %d: the previous key opens the directory", state)
		}
		if cloud.Only("b"); !k.opensWith(b) {
			t.Errorf("state %d: the new key does not open the directory", state)
		}
	}
}

func TestMoveFromLostKeyAtTheSameLocation(t *testing.T) {
	t.Parallel()
	a, b := providertest.StartKMS(t), providertest.StartKMS(t)
	k := newListed(t, a.Location(), b.Location())
	a.WrongKey(true)
	k.wantSlots(a.Location(), b.Location())
	k.do(request{Op: admintypes.SealRotateKEK})
	k.wantSlots(b.Location(), a.Location())
	k.wantProblem("")
}

func TestBorrowedSlotIsNotOverwritten(t *testing.T) {
	t.Parallel()
	var cloud providertest.Cloud
	a, b := cloud.Plugin(t, "a"), cloud.Plugin(t, "b")
	k := newListed(t, a)
	cloud.Set("b", providertest.DecryptOnly)
	k.config.Seal.KEK = b
	k.restart(true)
	k.wantProblem(problem.KEKChangePending.Reason)
	k.do(request{Op: admintypes.SealRotateData})
	cloud.Set("b", providertest.Enabled)
	k.wantProblem("")
	k.wantSlots(a, b)
}

// The previous release left this pending change behind after a rotation of the KEK.
func TestOutageDoesNotCompleteAChange(t *testing.T) {
	t.Parallel()
	a, b := providertest.StartKMS(t), providertest.StartKMS(t)
	k := newListed(t, a.Location(), b.Location())
	_, err := k.ring.Stage(k.keys.latestTest().source.entries[0].kek, []uint32{1})
	check(t, err)
	b.Stop()
	k.refuses(request{Op: admintypes.SealRemoveSlot, Slot: 1}, errSlotInUse)
	k.refuses(request{Op: admintypes.SealRotateKEK}, seal.ErrUnavailable)
	b.Start()
	b.WrongKey(true)
	k.wantSlots(a.Location(), b.Location())
	b.WrongKey(false)
	k.do(request{Op: admintypes.SealRotateKEK})
	k.wantProblem("")
	k.wantSlots(a.Location(), b.Location())
}

func TestProviderWithoutRecoveryCodeIsAProblem(t *testing.T) {
	t.Parallel()
	k := newListed(t, providertest.StartKMS(t).Location())
	if p := k.Keys().Problems(); len(p) != 1 || p[0].Reason != problem.RecoveryCodeMissing.Reason {
		t.Fatalf("problems %+v", p)
	}
	code, _, err := seal.NewRecoveryCode()
	check(t, err)
	for range 2 {
		if s := k.do(request{Op: admintypes.SealAddRecovery, RecoveryCodes: []string{string(code.Reveal())}}); len(s.Problems) != 0 || len(s.Slots) != 2 {
			t.Fatalf("state %+v", s)
		}
	}
}

func TestVerificationReadsTheSourceAgain(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("CREDENTIALS_DIRECTORY", dir)
	path, k := filepath.Join(dir, "key"), newKeyed(t, nil)
	for _, location := range []string{"credential:key", "passphrase-file:" + path} {
		writeKey(t, path, newKeyText())
		k.config.DataDir, k.config.Seal.KEK = filepath.Join(t.TempDir(), "data"), location
		k.restart(true)
		opens := func() bool { return k.do(request{Op: admintypes.SealVerify}).Slots[0].InUse }
		if check(t, os.Rename(path, path+"-away")); opens() {
			t.Errorf("%s passes although it is missing", location)
		}
		if check(t, os.Mkdir(path, 0o700)); opens() {
			t.Errorf("%s passes although it is not a file", location)
		}
		if check(t, errors.Join(os.Remove(path), os.Rename(path+"-away", path))); !opens() {
			t.Errorf("%s fails although it is back", location)
		}
		check(t, k.Close())
	}
}

func TestOptionsThatCannotBeStoredAreRefused(t *testing.T) {
	t.Parallel()
	at := providertest.StartKMS(t).Location()
	k := newListed(t, at)
	k.config.Seal.KEK = at
	k.restart(true)
	k.refuses(request{Op: admintypes.SealRotateKEK, To: at + "?timeout=1m"}, errNeedsKey)
}
