package hostcert

import (
	"bytes"
	"context"
	"encoding/pem"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/publicport"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, parts ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(parts...))
	check(t, err)
	return string(data)
}

// newRenewer returns the Renewer of a directory, and its log.
func newRenewer(c *publicport.Cluster, dir string) (*Renewer, *bytes.Buffer) {
	log := new(bytes.Buffer)
	return NewRenewer(In(dir), Options{}, c.Env(), slog.New(slog.NewTextHandler(log, nil))), log
}

// TestAgentRefused: a revoked certificate is not asked for at every look, but another one in its place is taken at once.
func TestAgentRefused(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	dir := c.Issue("web")
	k, log := newRenewer(c, dir)
	h, err := k.store.loadDated()
	check(t, err)
	_, err = c.CA.Revoker.Revoke(t.Context(), publicport.Admin(), authority.RevokeRequest{Authority: "web", Certificate: h.Leaf()})
	check(t, err)
	c.Advance(65 * 24 * time.Hour)
	k.reconcile(t.Context())
	if !strings.Contains(log.String(), "revoked") || k.refusedSerial == "" {
		t.Errorf("%s", log)
	}
	if again, err := k.renewIfDue(t.Context(), h); again || err != nil {
		t.Errorf("asked again at once: %v %v", again, err)
	}
	if k.reconcile(t.Context()); strings.Contains(log.String(), "recovered") {
		t.Errorf("the refusal still applies, but the log says:\n%s", log)
	}
	other := c.Issue("short")
	for _, name := range []string{KeyFile, CertFile, OriginFile} {
		check(t, os.Rename(filepath.Join(other, name), filepath.Join(dir, name)))
	}
	c.Advance(55 * time.Minute)
	k.reconcile(t.Context())
	if h, err = k.store.loadDated(); err != nil || h.Leaf().NotAfter.Sub(c.Now()) < 55*time.Minute {
		t.Errorf("the new one was not renewed: %v\n%s", err, log)
	}
}

func TestClockStepDuringCheckCausesAnotherCheck(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	c := publicport.Start(t)
	k, log := newRenewer(c, c.Issue("web"))
	ctx, cancel := context.WithTimeout(t.Context(), maxCheckInterval/2) // before the next regular check
	defer cancel()
	checks := 0
	k.Run(ctx, func() {
		if checks++; checks == 1 {
			c.Advance(65 * 24 * time.Hour)
		} else {
			cancel()
		}
	})
	if !strings.Contains(log.String(), "msg=renewed") {
		t.Errorf("got the log %q, want a renewal", log)
	}
}

// TestNewKey: a crash between the two files leaves a pair that fits at the next look.
func TestNewKey(t *testing.T) {
	t.Parallel()
	c := publicport.Start(t)
	dir := c.Issue("web")
	s := In(dir)
	oldKey, oldCert := read(t, s.Key), read(t, s.Cert)
	_, err := s.Renew(t.Context(), c.Env(), true)
	check(t, err)
	newKey, newCert := read(t, s.Key), read(t, s.Cert)
	if newKey == oldKey || newCert == oldCert {
		t.Fatal("key or certificate is the old one")
	}
	if _, err := pemfile.KeyPair([]byte(newCert), []byte(newKey)); err != nil {
		t.Error(err)
	}
	for _, done := range []int{0, 1, 2} { // how many of the two were in their places
		files := []struct{ name, old, now string }{{s.Key, oldKey, newKey}, {s.Cert, oldCert, newCert}}
		for i, f := range files {
			text := f.old
			if i < done {
				text = f.now
			}
			check(t, os.WriteFile(f.name, []byte(text), 0o600))
		}
		check(t, os.WriteFile(s.pending(), []byte(newCert+newKey), 0o600))
		_, err := s.loadDated()
		check(t, err)
		if _, err := os.Stat(s.pending()); !errors.Is(err, os.ErrNotExist) || read(t, s.Key) != newKey || read(t, s.Cert) != newCert {
			t.Errorf("after a crash with %d files done: %v", done, err)
		}
	}
}

// FuzzStore reads any files in the place of a certificate, its key and its origin.
func FuzzStore(f *testing.F) {
	f.Add([]byte("authority: web\nmembers: [a:1]\nroots: [aa]\n"), []byte("x"))
	f.Add([]byte("{}"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte{0x30, 0}}))
	f.Fuzz(func(t *testing.T, origin, text []byte) {
		fuzztest.Limit(t, len(origin)+len(text))
		name := filepath.Join(t.TempDir(), OriginFile)
		check(t, os.WriteFile(name, origin, 0o600))
		if o, err := ReadOrigin(name); err == nil && (o.Authority == "" || len(o.Members) == 0) {
			t.Errorf("%q is an origin: %+v", origin, o)
		}
		if h, err := parse(text, text); err == nil && (h.Key == nil || len(h.Chain) == 0) {
			t.Errorf("%q has no key or no certificate", text)
		}
	})
}
