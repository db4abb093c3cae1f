package datadir

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

type request = admintypes.SealRequest

// keyed is a data directory with one file, whose KEK is in the file key.
type keyed struct {
	*Dir
	t      *testing.T
	config *config.Config
	key    string
	log    *testkit.Log
}

// hintOf returns the hint of err, which may be nil.
func hintOf(err error) string {
	if err == nil {
		return ""
	}
	return fault.From(err).Hint
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v (hint: %s)", err, hintOf(err))
	}
}

// newKeyed opens a directory as a running member does. The function prepare may create the key file.
func newKeyed(t *testing.T, prepare func(key string)) *keyed {
	t.Helper()
	home := t.TempDir()
	k := &keyed{t: t, config: config.Etcd(), key: filepath.Join(home, "key"), log: testkit.NewLog(t, "the member")}
	k.config.DataDir, k.config.Seal.KEK = filepath.Join(home, "data"), "file:"+k.key
	if prepare != nil {
		prepare(k.key)
	}
	k.restart(true)
	t.Cleanup(func() { check(t, k.Close()) })
	check(t, k.Store("secret", []byte("content")))
	return k
}

func (k *keyed) tryOpen(kek string) (*Dir, error) {
	c := *k.config
	c.Seal.KEK = kek
	return Open(&c, Env{FS: vfs.Default, Log: slog.New(slog.NewTextHandler(k.log, nil))})
}

func (k *keyed) restart(running bool) {
	k.t.Helper()
	if k.Dir != nil {
		check(k.t, k.Close())
	}
	d, err := k.tryOpen(k.config.Seal.KEK)
	check(k.t, err)
	if k.Dir, d.offline = d, !running; running {
		d.Keys().Start()
	}
}

// opensWith reports whether a KEK location opens the directory and its file. It stops the member.
func (k *keyed) opensWith(kek string) bool {
	k.t.Helper()
	check(k.t, k.Close())
	d, err := k.tryOpen(kek)
	if err != nil {
		return false
	}
	defer d.Close()
	got, _, err := d.Load("secret")
	check(k.t, err)
	return string(got) == "content"
}

func (k *keyed) do(r request) admintypes.SealState {
	k.t.Helper()
	s, err := k.Keys().Do(k.t.Context(), r)
	check(k.t, err)
	return s
}

func (k *keyed) refuses(r request, want error) {
	k.t.Helper()
	before := k.ring.Slots()
	if _, err := k.Keys().Do(k.t.Context(), r); !errors.Is(err, want) {
		k.t.Fatalf("%s: got %v, want %v", r.Op, err, want)
	}
	if len(before) != len(k.ring.Slots()) {
		k.t.Fatalf("%s was refused, but changed the slots", r.Op)
	}
}

// settled waits until no change and no re-encryption is in progress.
func (k *keyed) settled() admintypes.SealState {
	k.t.Helper()
	testkit.Until(k.t, "the rotation finishes", func() bool {
		s := k.Keys().State()
		return s.Pending == nil && s.Reencryption == nil
	})

	return k.do(request{Op: admintypes.SealStatus})
}

func (k *keyed) wantProblem(reason string) {
	k.t.Helper()
	var got []string
	for _, p := range k.do(request{Op: admintypes.SealStatus}).Problems {
		if p.Reason != problem.RecoveryCodeMissing.Reason { // see TestProviderWithoutRecoveryCodeIsAProblem
			got = append(got, p.Reason)
		}
	}
	if strings.Join(got, ",") != reason {
		k.t.Fatalf("problems %q, want %q", got, reason)
	}
}

func writeKey(t *testing.T, path, text string) {
	t.Helper()
	check(t, errors.Join(os.WriteFile(path+".new", []byte(text), 0o400), os.Rename(path+".new", path)))
}

func newKeyText() string { return string(seal.NewKeyText().Reveal()) }

// asSecret makes the key file a symbolic link, as in a mounted Kubernetes Secret.
func asSecret(t *testing.T) func(string) {
	return func(key string) {
		writeKey(t, key+"-data", newKeyText())
		check(t, os.Symlink(key+"-data", key))
	}
}

func TestRotateKeyFile(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	code, err := k.AddRecovery()
	check(t, err)
	k.do(request{Op: admintypes.SealRotateKEK})
	if s := k.settled(); s.Generation != 2 || len(s.Slots) != 2 || len(s.Problems) != 0 || s.Generations[0].Files != 1 {
		t.Fatalf("state %+v", s)
	}
	previous := k.Key().previous()
	if advice := k.Keys().Advice(); len(previous) != 1 || len(advice) != 1 || !strings.Contains(advice[0].Text, previous[0].at) {
		t.Fatalf("previous keys %v, advice %v", previous, advice)
	}
	writeKey(t, k.key+"-code", code)
	if k.opensWith(previous[0].String()) || !k.opensWith("file:"+k.key) || !k.opensWith("recovery-file:"+k.key+"-code") {
		t.Error("exactly the new key and the recovery code must open the directory")
	}
}

func TestPreviousSlotWaitsForSource(t *testing.T) {
	t.Parallel()
	k, next := newKeyed(t, asSecret(t)), newKeyText()
	k.refuses(request{Op: admintypes.SealRotateKEK}, errNeedsKey)
	for range 2 {
		if s := k.do(request{Op: admintypes.SealRotateKEK, Key: next}); s.Pending == nil || len(s.Slots) != 2 || s.Generation != 1 {
			t.Fatalf("state %+v", s)
		}
	}
	k.refuses(request{Op: admintypes.SealRotateKEK, Key: newKeyText()}, errPending)
	k.do(request{Op: admintypes.SealRotateData})
	k.restart(true)
	k.wantProblem(problem.KEKChangePending.Reason)

	// A command that opens the directory with the new key proves nothing about the member's source.
	check(t, k.Close())
	old, err := os.ReadFile(k.key)
	check(t, err)
	writeKey(t, k.key+"-data", next)
	k.restart(false)
	k.wantProblem(problem.KEKChangePending.Reason)
	k.refuses(request{Op: admintypes.SealRemoveSlot, Slot: 0}, errSlotInUse)

	k.restart(true)
	writeKey(t, k.key+"-old", string(old))
	if s := k.settled(); len(s.Slots) != 1 || k.opensWith("file:"+k.key+"-old") || !k.opensWith("file:"+k.key) {
		t.Fatalf("state %+v", s)
	}
}

func TestCancelPendingChange(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, asSecret(t))
	s := k.do(request{Op: admintypes.SealRotateKEK, Key: newKeyText()})
	k.refuses(request{Op: admintypes.SealRemoveSlot, Slot: 0}, errSlotInUse)
	k.do(request{Op: admintypes.SealRemoveSlot, Slot: s.Pending.Slot})
	k.settled()
	added := k.do(request{Op: admintypes.SealAddSlot, Key: newKeyText()})
	k.refuses(request{Op: admintypes.SealRemoveSlot, Slot: s.Pending.Slot}, seal.ErrNoSlot)
	if len(added.Slots) != 2 || !k.opensWith("file:"+k.key) {
		t.Errorf("state %+v", added)
	}
}

func TestInterruptedReplacementResumes(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	k.restart(false)
	text := seal.NewKeyText()
	kek, err := seal.TextOf("file", text).KEK()
	check(t, err)
	_, err = k.Key().prepareNext(text, changeTime(k.key))
	check(t, err)
	_, err = k.ring.Stage(kek, []uint32{0})
	check(t, err)
	k.restart(true)
	if s := k.settled(); len(s.Slots) != 1 || s.Slots[0].Key != kek.ID() || !k.opensWith("file:"+k.key) {
		t.Errorf("state %+v", s)
	}
}

func TestSharedKeyFile(t *testing.T) {
	t.Parallel()
	a, b := newKeyed(t, nil), &keyed{t: t, config: config.Etcd(), log: testkit.NewLog(t, "the member")}
	b.config.DataDir, b.config.Seal.KEK = filepath.Join(t.TempDir(), "data"), a.config.Seal.KEK
	b.restart(true)
	check(t, b.Store("secret", []byte("content")))
	b.do(request{Op: admintypes.SealAddSlot, Key: newKeyText()})
	a.do(request{Op: admintypes.SealRotateKEK})
	b.restart(true)
	b.wantProblem(problem.KEKSourceMismatch.Reason)
	b.do(request{Op: admintypes.SealRotateKEK})
	if x, y := a.settled(), b.settled(); len(y.Slots) != 2 || x.Slots[0].Key != y.Slots[1].Key || len(y.Problems) != 0 {
		t.Errorf("states %+v and %+v", x, y)
	}
	check(t, os.Remove(a.Key().previous()[0].at))
	if !a.opensWith(a.config.Seal.KEK) || !b.opensWith(a.config.Seal.KEK) {
		t.Error("the shared file does not open both directories")
	}
}

func TestLostKey(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	code, err := k.AddRecovery()
	check(t, errors.Join(err, os.Remove(k.key)))
	k.wantProblem(problem.KEKSourceMismatch.Reason)
	k.refuses(request{Op: admintypes.SealRotateData}, fs.ErrNotExist)
	k.refuses(request{Op: admintypes.SealRotateKEK}, fs.ErrNotExist) // its volume may only be unmounted
	k.refuses(request{Op: admintypes.SealRotateKEK, To: "file:" + k.key + "-volume/key"}, ErrKeyLocation)
	writeKey(t, k.key+"-code", code)
	k.config.Seal.KEK = "recovery-file:" + k.key + "-code"
	k.restart(true)
	k.do(request{Op: admintypes.SealRotateKEK, To: "file:" + k.key})
	k.config.Seal.KEK = "file:" + k.key
	k.restart(true)
	if s := k.settled(); len(s.Slots) != 2 || slices.ContainsFunc(s.Slots, func(s admintypes.SealSlot) bool { return s.ID == 0 }) {
		t.Errorf("state %+v", s)
	}
}

func TestRotationRepairsKeyring(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	check(t, os.WriteFile(k.Path(layout.Keyring), []byte("overwritten"), 0o600))
	k.wantProblem(problem.KEKSourceMismatch.Reason)
	k.do(request{Op: admintypes.SealRotateData})
	if s := k.settled(); len(s.Problems) != 0 || !k.opensWith("file:"+k.key) {
		t.Errorf("state %+v", s)
	}
}

func TestMoveToProvider(t *testing.T) {
	t.Parallel()
	k, plugin := newKeyed(t, nil), providertest.StartKMS(t)
	move := request{Op: admintypes.SealRotateKEK, To: plugin.Location()}
	plugin.Stop()
	k.refuses(move, seal.ErrUnavailable)
	plugin.Start()
	k.Keys().Attach(Host{Serves: func(context.Context, keyprovider.Dependencies) (string, error) { return "it does", nil }})
	k.refuses(move, errCircular)
	k.Keys().Attach(Host{})
	k.do(move)
	k.settled()
	if s := k.do(move); s.Generation != 2 || len(s.Slots) != 1 || !strings.Contains(s.Protects, "protects a stolen disk") {
		t.Fatalf("state %+v", s)
	}

	first := plugin.KeyID()
	plugin.Rotate()
	k.wantProblem("")
	plugin.Disable(first, true)
	k.wantProblem("")
	plugin.WrongKey(true)
	k.wantProblem(problem.KEKSourceMismatch.Reason)
	plugin.WrongKey(false)
	plugin.Stop()
	k.wantProblem(problem.KeyProviderUnavailable.Reason)
	k.refuses(request{Op: admintypes.SealRotateData}, seal.ErrUnavailable)
	check(t, k.Store(layout.Joining, nil))
	if k.opensWith("file:" + k.key) {
		t.Fatal("the host's files open the directory without the provider")
	}

	tries := 0
	d, err := Await(t.Context(), slog.New(slog.NewTextHandler(k.log, nil)), func() (*Dir, error) {
		if tries++; tries == 2 {
			plugin.Start()
		}
		return k.tryOpen("file:" + k.key)
	})
	check(t, err)
	if k.Dir = d; !strings.Contains(k.log.String(), "waiting for the key provider") {
		t.Errorf("the log does not report the wait:\n%s", k.log)
	}
}

func TestTPMRequiresRecoveryCode(t *testing.T) {
	t.Parallel()
	tpm, k := providertest.StartTPM(t), newKeyed(t, nil)
	foreign, _, err := seal.NewRecoveryCode()
	check(t, err)
	move := request{Op: admintypes.SealRotateKEK, To: tpm.Location(), RecoveryCodes: []string{string(foreign.Reveal())}}
	k.refuses(move, errNeedsCode)
	code, err := k.AddRecovery()
	check(t, err)
	move.RecoveryCodes = append(move.RecoveryCodes, code)
	k.do(move)
	k.refuses(request{Op: admintypes.SealRemoveSlot, Slot: k.settled().Slots[0].ID}, errSlotInUse)

	// A replacement on the same host gets a slot for the same code.
	check(t, errors.Join(k.Close(), os.RemoveAll(k.config.DataDir)))
	if _, err := k.tryOpen(tpm.Location()); !errors.Is(err, errNeedsCode) {
		t.Fatalf("a new directory with only a TPM: %v", err)
	}
	k.restart(true)
	check(t, k.Store("secret", []byte("content")))
	tpm.Stop()
	writeKey(t, k.key+"-code", code)
	if !k.opensWith("recovery-file:" + k.key + "-code") {
		t.Error("the code does not open the replacement")
	}
}

func TestListOfLocations(t *testing.T) {
	t.Parallel()
	first, second := providertest.StartKMS(t), providertest.StartKMS(t)
	k := newKeyed(t, func(key string) {
		writeKey(t, key, "\ufeff# two\r\n"+first.Location()+"\r\n\r\n"+second.Location()+"\r\n")
	})
	first.Stop()
	k.restart(true)
	k.wantProblem(problem.KeyProviderUnavailable.Reason)
	k.do(request{Op: admintypes.SealRotateData})
	k.settled()
	first.Start()
	second.Stop()
	if !k.opensWith("file:" + k.key) {
		t.Error("a provider that was down during a rotation has lost its slot")
	}
	secret := strings.Fields(newKeyText())
	for _, text := range []string{"file:relative", "file:" + k.key, first.Location() + "\n" + secret[len(secret)-1], seal.RecoveryKeyPrefix + "x", strings.Repeat(first.Location()+"\n", 9)} {
		writeKey(t, k.key, text)
		if _, err := k.tryOpen("file:" + k.key); err == nil || strings.Contains(err.Error(), secret[len(secret)-1]) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestHostMayRefuseRotation(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	k.Keys().Attach(Host{FeatureLevel: func(context.Context) (uint32, error) { return state.SealLevel - 1, nil }})
	for _, op := range []admintypes.SealOp{admintypes.SealRotateData, admintypes.SealRotateKEK, admintypes.SealAddSlot, admintypes.SealRemoveSlot} {
		k.refuses(request{Op: op}, state.ErrFeatureLevel)
	}
	k.wantProblem("")
}

func TestVerifyReportsCorruptFile(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	check(t, os.Truncate(k.Path(layout.Sealed, "secret"), 130))
	k.do(request{Op: admintypes.SealVerify})
	testkit.Until(t, "the verification ends", func() bool { return !k.Keys().State().Verification.Running })
	if v := k.Keys().State().Verification; len(v.Findings) != 1 || v.Findings[0].Path != k.Path(layout.Sealed, "secret") {
		t.Errorf("verification %+v", v)
	}
	k.do(request{Op: admintypes.SealRotateData})
	testkit.Until(t, "re-encryption is blocked", func() bool { return len(k.Keys().Problems()) == 1 })
	k.wantProblem(problem.ReencryptionBlocked.Reason)
}

func TestSourceWithBothKeysStaysPending(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, asSecret(t))
	next := "file:" + k.key + "-next"
	k.do(request{Op: admintypes.SealRotateKEK, To: next})
	check(t, os.Rename(k.key+"-data", k.key+"-old"))
	writeKey(t, k.key+"-data", "file:"+k.key+"-old\n"+next)
	k.do(request{Op: admintypes.SealRotateData})
	k.wantProblem(problem.KEKChangePending.Reason)
	writeKey(t, k.key+"-data", next)
	k.wantProblem("")
	if k.settled(); k.opensWith("file:" + k.key + "-old") {
		t.Error("the previous key has kept its slot")
	}
}

func TestKeyInUseIsNoRotation(t *testing.T) {
	t.Parallel()
	k, next := newKeyed(t, nil), newKeyText()
	k.do(request{Op: admintypes.SealAddSlot, Key: next})
	writeKey(t, k.key, next)
	s := k.do(request{Op: admintypes.SealRotateKEK, Key: next})
	if !s.Unchanged || !strings.Contains(strings.Join(s.Notes, "\n"), "slots remove 0") {
		t.Errorf("state %+v", s)
	}
}

func TestStoppedDirectoryRefusals(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	k.do(request{Op: admintypes.SealAddSlot, To: "file:" + k.key + "-escrow"})
	k.config.Seal.KEK = "file:" + k.key + "-escrow"
	check(t, errors.Join(k.Close(), os.WriteFile(k.Path("CURRENT"), nil, 0o600), os.Mkdir(k.Path("state-1"), 0o700),
		os.WriteFile(k.Path("state-1", "000001.sst"), nil, 0o600), os.Symlink("unmounted", k.Path("log"))))
	k.restart(false)
	k.refuses(request{Op: admintypes.SealRemoveSlot, Slot: 0}, errSlotInUse)
	k.refuses(request{Op: admintypes.SealRotateData}, ErrDamaged)
	k.offline = false
	k.refuses(request{Op: admintypes.SealRotateData}, errStarting)
}

func TestRotationKeepsReserve(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	k.Keys().Attach(Host{Reserve: 1 << 60})
	k.refuses(request{Op: admintypes.SealRotateData}, errNoRoom)
	k.refuses(request{Op: admintypes.SealRotateKEK}, errNoRoom)
}

func FuzzListOfLocations(f *testing.F) {
	for _, seed := range []string{"kms:/a.sock\ntpm:/dev/tpmrm0?pcrs=7", "transit:https://vault.example/transit/k?token-file=/t", "recovery-key:AAAA", "file:relative", "\n"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if strings.Contains(text, "file:/") || strings.Contains(text, "env:") || strings.Contains(text, "credential:") {
			t.Skip("the list would read this host's files or variables")
		}
		s, err := Key{dir: "/data"}.parseList(seal.TextOf("file", seal.NewSecret([]byte(text))).Lines(), nil)
		if err == nil && (len(s.entries) == 0 || len(s.entries)+len(s.recovery) > maxLocations || s.protects() == "") {
			t.Errorf("accepted a list of %d locations", len(s.entries))
		}
	})
}

func TestSetAsideDirectoryAfterMove(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	aside, err := k.SetAside(changeTime(k.key))
	check(t, err)
	k.do(request{Op: admintypes.SealRotateKEK, To: providertest.StartKMS(t).Location()})
	k.settled()
	if advice := k.Keys().Advice(); len(advice) != 2 || !strings.Contains(advice[1].Text, aside) {
		t.Errorf("advice %+v does not name %s", advice, aside)
	}
	check(t, k.Close())
	if k.config.DataDir = aside; !k.opensWith("file:" + k.key) {
		t.Error("the previous key file no longer opens the set-aside directory")
	}
}

func TestLocalKeyBesideProvider(t *testing.T) {
	t.Parallel()
	k := newKeyed(t, nil)
	k.do(request{Op: admintypes.SealRotateKEK, To: providertest.StartKMS(t).Location()})
	k.settled()
	if s := k.do(request{Op: admintypes.SealAddSlot, Key: newKeyText()}); strings.Contains(s.Protects, "stolen disk") {
		t.Errorf("with a slot for a local key: %s", s.Protects)
	}
	check(t, os.Rename(k.Key().previous()[0].at, k.key))
	k.refuses(request{Op: admintypes.SealRotateKEK}, errLeavesProvider)
}
