package crlwatch

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/big"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// issuing is a CA whose certificates and CRLs have the numbers that a test chooses.
type issuing struct {
	*testca.Pair
	t testing.TB
}

func longLived(c *x509.Certificate) { c.NotAfter = time.Now().Add(1000 * time.Hour) }

func newIssuing(t testing.TB, name string) *issuing {
	return &issuing{testca.New(t, name, longLived), t}
}

func (i *issuing) leaf(serial int64) *x509.Certificate {
	return i.Issue("ann", longLived, func(c *x509.Certificate) { c.SerialNumber = big.NewInt(serial) }).Cert
}

func (i *issuing) list(number int64, serials ...int64) []byte {
	i.t.Helper()
	l := &x509.RevocationList{Number: big.NewInt(number), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour)}
	for _, s := range serials {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: big.NewInt(s), RevocationTime: time.Now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, l, i.Cert, i.Key)
	if err != nil {
		i.t.Fatal(err)
	}
	return der
}

// members are a cluster that serves lists.
type members struct {
	mu    sync.Mutex
	trust pkitypes.Trust
	lists map[string][]byte
	down  error
	sent  int

	retired string // the name of a CRL whose key has been retired
	slow    string // the name of a CRL whose download takes slowDownload
}

func (m *members) set(f func()) { m.mu.Lock(); f(); m.mu.Unlock() }

func (m *members) Trust(context.Context) (pkitypes.Trust, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.trust, m.down
}

const slowDownload = 10 * time.Second

func (m *members) List(ctx context.Context, name string, known adminclient.CRLVersion) ([]byte, adminclient.CRLVersion, error) {
	var slow bool
	if m.set(func() { slow = name == m.slow }); slow {
		wait.For(ctx, slowDownload)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if name == m.retired {
		return nil, known, pkitypes.ErrKeyRetired
	}
	list, ok := m.lists[name]
	if m.down != nil || !ok {
		return nil, known, errors.Join(m.down, errNone)
	}
	now := adminclient.CRLVersion{Number: string(list)}
	if now == known {
		return nil, known, nil
	}
	m.sent++
	return list, now, nil
}

func (m *members) Close() {}

var errNone = errors.New("no such list")

func follow(t testing.TB, m *members) (f *Follower, changes func() int) {
	t.Helper()
	var mu sync.Mutex
	n := 0
	f = New(Options{
		Origins: []func() (pkitypes.Origin, error){func() (pkitypes.Origin, error) { return pkitypes.Origin{Authority: "docker"}, nil }},
		Open:    func(pkitypes.Origin) Source { return m }, Limit: Limit, Now: time.Now, Log: slog.New(slog.DiscardHandler),
		Changed: func() { mu.Lock(); n++; mu.Unlock() },
	})
	return f, func() int { mu.Lock(); defer mu.Unlock(); return n }
}

// run runs f until the test ends, in a bubble of synctest: time passes when everybody waits.
func run(t *testing.T, f *Follower) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { f.Run(ctx, func() {}); close(ended) }()
	t.Cleanup(func() { cancel(); <-ended })
}

func wants(t *testing.T, f *Follower, cert *x509.Certificate, want error) {
	t.Helper()
	if err := f.CheckLeaf(cert); !errors.Is(err, want) || want == nil && err != nil {
		t.Errorf("serial %v: %v instead of %v", cert.SerialNumber, err, want)
	}
}

func TestFollow(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		docker, other := newIssuing(t, "docker"), newIssuing(t, "docker") // of the same name
		m := &members{trust: pkitypes.Trust{CA: string(certs.EncodeCertificates(docker.Cert)), Lists: []string{"docker"}}, lists: map[string][]byte{"docker": docker.list(5, 7)}}
		f, changes := follow(t, m)
		wants(t, f, docker.leaf(8), ErrClusterUnreachable) // nothing is known yet
		run(t, f)
		wait.For(t.Context(), time.Second)
		wants(t, f, docker.leaf(8), nil)
		wants(t, f, docker.leaf(7), ErrRevoked)
		wants(t, f, other.leaf(8), ErrUnknownIssuer)
		if err := f.Check(policy.Certificate{Issuer: certs.KeyDigest(docker.Cert), Serial: "7"}); !errors.Is(err, ErrRevoked) {
			t.Error(err)
		}

		// A revocation is known within a quarter of a second, and told.
		told := changes()
		m.set(func() { m.lists["docker"] = docker.list(6, 7, 8) })
		wait.For(t.Context(), 250*time.Millisecond)
		synctest.Wait()
		wants(t, f, docker.leaf(8), ErrRevoked)
		if changes() != told+1 {
			t.Errorf("%d changes were told", changes()-told)
		}
		wait.For(t.Context(), 5*time.Minute)
		if m.sent != 2 {
			t.Errorf("the list was sent %d times", m.sent)
		}

		// The cluster is away: what is known counts for a while.
		m.set(func() { m.down = errors.New("away") })
		wait.For(t.Context(), Limit-time.Second)
		wants(t, f, docker.leaf(9), nil)
		wait.For(t.Context(), 2*time.Second)
		wants(t, f, docker.leaf(9), ErrClusterUnreachable)
		wants(t, f, docker.leaf(7), ErrRevoked)
		m.set(func() { m.down = nil })
		wait.For(t.Context(), 2*time.Second)
		wants(t, f, docker.leaf(9), nil)
	})
}

func TestRetiredKeyIsDroppedAtNextPoll(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		current, previous := newIssuing(t, "docker"), newIssuing(t, "docker")
		m := &members{
			trust: pkitypes.Trust{CA: string(certs.EncodeCertificates(current.Cert, previous.Cert)), Lists: []string{"docker", "docker.0"}},
			lists: map[string][]byte{"docker": current.list(1), "docker.0": previous.list(1)},
		}
		f, _ := follow(t, m)
		run(t, f)
		wait.For(t.Context(), time.Second)
		wants(t, f, previous.leaf(8), nil)
		m.set(func() { m.retired = "docker.0" }) // the trust bundle may come from a member that lags
		wait.For(t.Context(), pollEvery)
		synctest.Wait()
		wants(t, f, previous.leaf(8), ErrUnknownIssuer)
		wants(t, f, current.leaf(8), nil)
	})
}

// TestLists: what a member sends is not taken unless the authority has signed it, and never back to an older one.
func TestLists(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		docker, other := newIssuing(t, "docker"), newIssuing(t, "docker")
		older := docker.list(4)
		wait.For(t.Context(), time.Minute)
		m := &members{trust: pkitypes.Trust{CA: string(certs.EncodeCertificates(docker.Cert)), Lists: []string{"docker"}}, lists: map[string][]byte{"docker": docker.list(5, 7)}}
		f, _ := follow(t, m)
		run(t, f)
		wait.For(t.Context(), time.Second)
		for what, list := range map[string][]byte{"older": older, "forged": other.list(9), "broken": []byte("x")} {
			m.set(func() { m.lists["docker"] = list })
			wait.For(t.Context(), Limit+2*time.Second)
			if err := f.CheckLeaf(docker.leaf(7)); !errors.Is(err, ErrRevoked) {
				t.Errorf("%s: %v", what, err)
			}
			if err := f.CheckLeaf(docker.leaf(8)); !errors.Is(err, ErrClusterUnreachable) {
				t.Errorf("%s: %v", what, err)
			}
		}
		// After a restore the numbers begin lower, but the list is younger.
		m.set(func() { m.lists["docker"] = docker.list(2, 7) })
		wait.For(t.Context(), 2*time.Second)
		wants(t, f, docker.leaf(8), nil)
	})
}

// TestReplaced: while an authority is replaced, certificates of both keys count, and afterwards those of the new one.
func TestReplaced(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		former, next := newIssuing(t, "docker"), newIssuing(t, "docker")
		m := &members{trust: pkitypes.Trust{CA: string(certs.EncodeCertificates(former.Cert, next.Cert)), Lists: []string{"docker"}}, lists: map[string][]byte{"docker": former.list(5, 7)}}
		f, _ := follow(t, m)
		run(t, f)
		wait.For(t.Context(), time.Second)
		m.set(func() {
			m.trust.Lists = []string{"docker", "docker.0"}
			m.lists = map[string][]byte{"docker": next.list(1, 3), "docker.0": former.list(6, 7, 8)}
		})
		wait.For(t.Context(), 3*time.Second)
		for _, c := range []struct {
			of     *issuing
			serial int64
			want   error
		}{{former, 7, ErrRevoked}, {former, 8, ErrRevoked}, {former, 9, nil}, {next, 3, ErrRevoked}, {next, 7, nil}} {
			wants(t, f, c.of.leaf(c.serial), c.want)
		}
		m.set(func() {
			m.trust = pkitypes.Trust{CA: string(certs.EncodeCertificates(next.Cert)), Lists: []string{"docker"}}
			delete(m.lists, "docker.0")
		})
		wait.For(t.Context(), 5*time.Second)
		wants(t, f, former.leaf(9), ErrUnknownIssuer)
		wants(t, f, next.leaf(9), nil)
	})
}

// FuzzList: what a member sends as a list. It counts only if it is the authority's own.
func FuzzList(f *testing.F) {
	docker := newIssuing(f, "docker")
	good := docker.list(5, 7)
	f.Add(good)
	f.Add(good[:len(good)/2])
	f.Add(newIssuing(f, "docker").list(5, 7))
	f.Fuzz(func(t *testing.T, der []byte) {
		fuzztest.Bounded(t, len(der), func() {
			follower, _ := follow(t, &members{})
			_, err := follower.applyFull(0, der, []*x509.Certificate{docker.Cert})
			if (err == nil) != bytes.Equal(der, good) && !bytes.Contains(der, good[:len(good)/2]) { // a signature has more than one encoding
				t.Errorf("%x: %v", der, err)
			}
		})
	})
}

func TestFailedPollDoesNotDelayRevocationBeyondOneSecond(t *testing.T) {
	testkit.ParallelWithFakeClock(t)
	synctest.Test(t, func(t *testing.T) {
		docker := newIssuing(t, "docker")
		m := &members{trust: pkitypes.Trust{CA: string(certs.EncodeCertificates(docker.Cert)), Lists: []string{"docker"}}, lists: map[string][]byte{"docker": docker.list(1)}}
		f, _ := follow(t, m)
		run(t, f)
		for serial := int64(2); serial < 12; serial++ {
			synctest.Wait()
			m.set(func() { m.lists["docker"], m.down = docker.list(serial, serial), errNone })
			wait.For(t.Context(), pollEvery)
			synctest.Wait()
			m.set(func() { m.down = nil })
			wait.For(t.Context(), time.Second-pollEvery)
			wants(t, f, docker.leaf(serial), ErrRevoked)
		}
	})
}
