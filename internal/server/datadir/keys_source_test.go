package datadir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// sharing returns another member that uses the key file of k.
func (k *keyed) sharing() *keyed {
	b := &keyed{t: k.t, config: config.Etcd(), key: k.key, log: new(testkit.Log)}
	b.config.DataDir, b.config.Seal.KEK = filepath.Join(k.t.TempDir(), "data"), k.config.Seal.KEK
	b.restart(true)
	k.t.Cleanup(func() { check(k.t, b.Close()) })
	check(k.t, b.Store("secret", []byte("content")))
	return b
}

// wantFileAlone checks that the key file opens each directory without its previous contents.
func wantFileAlone(t *testing.T, members ...*keyed) {
	t.Helper()
	for _, previous := range members[0].Key().previous() {
		check(t, os.Remove(previous.at))
	}
	for i, k := range members {
		if k.settled(); !k.opensWith(k.config.Seal.KEK) {
			t.Errorf("the key file does not open directory %d", i)
		}
	}
}

func TestConcurrentRotationsOfSharedFile(t *testing.T) {
	t.Parallel()
	a := newKeyed(t, nil)
	b := a.sharing()
	var both sync.WaitGroup
	for _, k := range []*keyed{a, b} {
		both.Go(func() {
			if _, err := k.Keys().Do(t.Context(), request{Op: admintypes.SealRotateKEK}); err != nil {
				t.Error(err)
			}
		})
	}
	both.Wait()
	wantFileAlone(t, a, b)
}

func TestSharedFileIsNotOverwritten(t *testing.T) {
	t.Parallel()
	a := newKeyed(t, nil)
	b := a.sharing()

	// b is interrupted after it has added its slot, and a then discards b's next key.
	lost, err := seal.TextOf("file", seal.NewKeyText()).KEK()
	check(t, err)
	slot, err := b.ring.Stage(lost, []uint32{0})
	check(t, err)
	a.do(request{Op: admintypes.SealRotateKEK})
	s := b.do(request{Op: admintypes.SealRemoveSlot, Slot: slot.ID})

	previous := a.Key().previous()[0].at
	if s.Fallback != previous || !strings.HasSuffix(s.Problems[0].Text, "would restart with "+previous) || strings.Contains(s.Problems[0].Hint, "do not restart") {
		t.Errorf("the state does not name %s: %+v", previous, s)
	}
	b.refuses(request{Op: admintypes.SealRotateKEK, Key: newKeyText()}, errSharedFile)
	b.do(request{Op: admintypes.SealRotateKEK})
	wantFileAlone(t, a, b)
}

func TestDeletedLocationFileIsRecreated(t *testing.T) {
	t.Parallel()
	k, move := newKeyed(t, nil), request{Op: admintypes.SealRotateKEK, To: providertest.StartKMS(t).Location()}
	k.do(move)
	before := k.settled()
	check(t, os.Remove(k.key))
	if s := k.do(request{Op: admintypes.SealStatus}); s.Fallback != "" || !strings.Contains(s.Problems[0].Text, "could not restart") {
		t.Errorf("without the file: %+v", s)
	}
	if s := k.do(move); k.Keys().unsettled() || len(s.Slots) != 1 || s.Slots[0] != before.Slots[0] || s.Generation != before.Generation {
		t.Errorf("state %+v", s)
	}

	check(t, os.Remove(k.key))
	if s := k.do(request{Op: admintypes.SealRotateKEK, To: "file:" + k.key + "-other"}); !strings.Contains(s.Notes[0], k.key+"-other") {
		t.Errorf("the notes do not name the new key file: %q", s.Notes)
	}
	k.do(move)
	k.settled()
	for _, previous := range k.Key().previous() {
		if advice := k.Keys().Advice(); !strings.Contains(advice[0].Text, previous.at) {
			t.Errorf("the advice %+v does not name %s", advice, previous.at)
		}
	}
	wantFileAlone(t, k)
}

func TestHungProvider(t *testing.T) {
	t.Parallel()
	plugin := providertest.StartKMS(t)
	k := newKeyed(t, func(key string) { writeKey(t, key, plugin.Location()+"?timeout=1m") })
	plugin.Stop()
	if s := k.do(request{Op: admintypes.SealStatus}); !s.Slots[0].Unavailable || strings.Contains(s.Problems[0].Text, "kms:") {
		t.Errorf("with a stopped plugin: %+v", s)
	}
	plugin.Start()
	k.wantProblem("")

	began := time.Now()
	plugin.Slow(time.Hour)
	k.Keys().patience = 10 * time.Millisecond
	if s := k.do(request{Op: admintypes.SealStatus}); !s.Slots[0].Unavailable || !strings.Contains(s.Problems[0].Text, "did not answer") {
		t.Errorf("with a hung plugin: %+v", s)
	}
	check(t, k.Close())
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := Open(k.config, Env{FS: vfs.Default, Log: slog.New(slog.DiscardHandler), Starting: ctx}); !errors.Is(err, context.Canceled) {
		t.Errorf("an interrupted start: %v", err)
	}
	if waited := time.Since(began); waited > 30*time.Second {
		t.Errorf("waited %v for the provider", waited)
	}
}

func TestShortTokenIsRenewedBetweenTests(t *testing.T) {
	t.Parallel()
	var renewals atomic.Int32
	vault := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body struct{ Plaintext, Ciphertext string }
		_ = json.NewDecoder(r.Body).Decode(&body) // some requests have no body
		if path.Base(r.URL.Path) == "renew-self" {
			renewals.Add(1)
		}
		fmt.Fprintf(w, `{"auth": {"lease_duration": 1}, "storage_type": "file", "data": {"ciphertext": "vault:v1:%s", "plaintext": %q}}`,
			body.Plaintext, strings.TrimPrefix(body.Ciphertext, "vault:v1:"))
	}))
	t.Cleanup(vault.Close)
	k := newKeyed(t, nil)
	k.wantProblem("")
	writeKey(t, k.key+"-token", "token")
	k.do(request{Op: admintypes.SealRotateKEK, To: "transit:" + vault.URL + "/transit/k?token-file=" + k.key + "-token"})
	began, before := time.Now(), renewals.Load()
	testkit.Until(t, "the token is renewed twice", func() bool { return renewals.Load() >= before+2 })
	if waited := time.Since(began); waited > testEvery {
		t.Errorf("two renewals took %v", waited)
	}
}

func TestOfflineCommandKnowsConsulFiles(t *testing.T) {
	t.Parallel()
	k, log := newKeyed(t, nil), new(testkit.Log)
	check(t, errors.Join(k.Close(), os.WriteFile(k.Path("node-id"), nil, 0o600), os.Mkdir(k.Path("raft"), 0o700)))
	d, err := OpenKeys(k.config, Env{FS: vfs.Default, Log: slog.New(slog.NewTextHandler(log, nil))})
	check(t, err)
	if check(t, d.Close()); strings.Contains(log.String(), "unrelated") {
		t.Errorf("log:\n%s", log)
	}
}
