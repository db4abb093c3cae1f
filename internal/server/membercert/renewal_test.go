package membercert

import (
	"bytes"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

// openSecrets are not encrypted. opening is called before each is read.
type openSecrets struct{ opening func() }

func (openSecrets) Seal(_, _ string, secret []byte) ([]byte, error) { return secret, nil }

func (s openSecrets) Open(_, _ string, sealed []byte) ([]byte, error) {
	s.opening()
	return sealed, nil
}

// smallPKI returns the authority of a new cluster of one member, on a core without a member, and the member's part of it.
func smallPKI(t *testing.T, opening func()) *Certificates {
	t.Helper()
	c := config.Server()
	c.DataDir = filepath.Join(t.TempDir(), "data")
	c.Seal.KEK = "file:" + filepath.Join(t.TempDir(), "key")
	data, err := datadir.Open(c, member.System(slog.New(slog.DiscardHandler)).DataDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { data.Close() })
	p := &Certificates{Runtime: member.New(t.Context(), c, member.System(slog.New(slog.DiscardHandler)), nil).Runtime(), Data: data}
	p.Authority = authority.New(authority.Options{
		Core: onemember.Start(t), Secrets: openSecrets{opening}, System: member.Self, Cluster: onemember.Cluster, Member: onemember.Member,
		Now: onemember.Now, Rand: rand.Reader, Log: p.Log, RootKey: p.RootKey, KeepRootKey: p.KeepRootKey,
	})
	first, err := authority.NewBootstrap(certs.Source{Now: onemember.Now(), Rand: rand.Reader}, onemember.Cluster)
	if err != nil {
		t.Fatal(err)
	}
	key, err := certs.EncodeKey(first.RootKey)
	if err := errors.Join(err, data.Store(layout.RootKey, key), p.Authority.ClusterIssuers.Establish(t.Context(), first), p.Authority.ClusterIssuers.Load(t.Context())); err != nil {
		t.Fatal(err)
	}
	p.ident.Trusted = p.Authority.ClusterIssuers.Trusted()
	return p
}

// TestRootKeyFollows: from the moment on in which the next root signs, its key is the root's, also if this member still uses the former one.
// Backups take it from there once.
func TestRootKeyFollows(t *testing.T) {
	t.Parallel()
	p := smallPKI(t, func() {})
	admin := policy.NewHolder("ann", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)
	_, err := p.Authority.ClusterRotation.Stage(t.Context(), admin, false)
	if err != nil {
		t.Fatal(err)
	}
	fits := func() bool {
		t.Helper()
		root, err := p.Authority.ClusterIssuers.AppliedRoot(t.Context())
		pem, ok, err2 := p.RootKey()
		if err := errors.Join(err, err2); err != nil || !ok {
			t.Fatalf("%v, %v", ok, err)
		}
		key, err := certs.ParseKey(pem)
		return err == nil && certs.KeyMatches(key, root)
	}
	if !fits() {
		t.Error("the next root's key is taken before that signs")
	}
	if _, err := p.Authority.ClusterRotation.Apply(t.Context(), admin); err != nil {
		t.Fatal(err)
	}
	for range 2 { // the first call moves the file
		if !fits() {
			t.Error("the former root's key would go into the backups")
		}
	}
}

// TestClockDoesNotWait: reading the authority takes as long as there is no quorum. The clock, which ends requests that take too long, goes on.
func TestClockDoesNotWait(t *testing.T) {
	t.Parallel()
	blocked, reading := make(chan struct{}), make(chan struct{}, 1)
	wait := false
	p := smallPKI(t, func() {
		if wait {
			reading <- struct{}{}
			<-blocked
			runtime.Goexit() // the rest needs a whole member
		}
	})
	admin := policy.NewHolder("ann", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)
	if _, err := p.Authority.ClusterRotation.Stage(t.Context(), admin, false); err != nil {
		t.Fatal(err)
	}
	wait = true
	r := &Renewal{Certificates: p, Runtime: p.Runtime, Data: p.Data, Authority: p.Authority, AgreedTime: noAgreedTime}
	returned := make(chan struct{})
	go func() {
		r.follow(time.Now())
		close(returned)
	}()
	<-reading
	select {
	case <-returned:
	case <-time.After(10 * time.Second):
		t.Error("the clock waits")
	}
	close(blocked)
	r.Life.Work.Wait()
}

// TestBehindTriesEachSecond: a member that does not use the cluster's present authority yet tries so each second until it does, however often it fails.
func TestBehindTriesEachSecond(t *testing.T) {
	t.Parallel()
	p := smallPKI(t, func() {})
	admin := policy.NewHolder("ann", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)
	if _, err := p.Authority.ClusterRotation.Stage(t.Context(), admin, false); err != nil {
		t.Fatal(err)
	}
	var log bytes.Buffer
	r := &Renewal{Certificates: p, Runtime: p.Runtime, Data: p.Data, Authority: p.Authority, AgreedTime: noAgreedTime}
	r.Env.Log = slog.New(slog.NewTextHandler(&log, nil))
	for second := range 4 { // each fails: this part of a member has no key that could be stored
		r.follow(onemember.Now().Add(time.Duration(second) * time.Second))
		r.Life.Work.Wait()
		if n := strings.Count(log.String(), "retrying in a second"); n != second+1 {
			t.Fatalf("%d attempts after %d seconds:\n%s", n, second, &log)
		}
	}
}

func TestNewRootKeySurvivesFailedWrite(t *testing.T) {
	t.Parallel()
	p := smallPKI(t, func() {})
	admin := policy.NewHolder("ann", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleAdmin, true)
	_, stageErr := p.Authority.ClusterRotation.Stage(t.Context(), admin, false)
	want, _, keyErr := p.NextRootKey()
	_, applyErr := p.Authority.ClusterRotation.Apply(t.Context(), admin)
	obstacle := p.Data.Path(layout.Sealed, layout.RootKey+".tmp")
	if err := errors.Join(stageErr, keyErr, applyErr, os.MkdirAll(filepath.Join(obstacle, "entry"), 0o700)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := p.RootKey(); err == nil {
		t.Fatal("RootKey did not report the failed write")
	}
	if err := p.KeepRootKey([]byte("a third key")); err == nil {
		t.Error("the next rotation overwrote the only copy of the root key")
	}
	if err := os.RemoveAll(obstacle); err != nil {
		t.Fatal(err)
	}
	if got, ok, err := p.RootKey(); err != nil || !ok || !bytes.Equal(got, want) {
		t.Errorf("RootKey: found %t, error %v; want the key of the new root", ok, err)
	}
}

func noAgreedTime() (reached, notPassed time.Time, ok bool) { return }
