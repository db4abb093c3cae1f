package gossipkeys

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// disk is an agent's store that keeps nothing, and can fill up.
type disk struct{ full atomic.Bool }

func (*disk) Load(string) ([]byte, bool, error) { return nil, false, nil }
func (*disk) Remove(string) error               { return nil }
func (d *disk) Store(string, []byte) error {
	if d.full.Load() {
		return syscall.ENOSPC
	}
	return nil
}

// lab is a server with a replicated keyring. It is also the Issuer, for which only certificates
// with the agent role come from the cluster.
type lab struct {
	*Service
	t       *testing.T
	core    *core.Core
	server  *agent.Agent
	first   []byte
	revoked sync.Map
}

func (*lab) Coverage(context.Context) (Coverage, error) { return SomeCertified, nil }

func (l *lab) Hosts(context.Context) (Hosts, error) {
	hosts := Hosts{}
	for name := range l.revoked.Range {
		hosts[fmt.Sprint(name)] = Host{Revoked: Moment{Time: 1}}
	}
	return hosts, nil
}

func (l *lab) Admit(_ context.Context, who policy.Principal, node string) (bool, error) {
	if _, ok := l.revoked.Load(node); ok {
		return false, ErrNotAdmitted
	}
	return who.Role() == policy.RoleAgent, nil
}

func holder(name string, role policy.Role) policy.Principal {
	return policy.NewHolder(name, policy.Certificate{Issuer: "aa", Serial: "01"}, role, false)
}

func newLab(t *testing.T) *lab {
	t.Parallel()
	l := &lab{t: t, core: onemember.Start(t), first: bytes.Repeat([]byte{1}, keySize)}
	l.Service = NewService(Options{
		Core: func() (*core.Core, error) { return l.core, nil }, Agent: func() *agent.Agent { return l.server },
		Issuer: l, System: policy.NewSystem("server"), Now: time.Now, Rand: rand.Reader, Log: slog.New(slog.DiscardHandler),
	})
	l.start(l.o.System, new(disk))
	return l
}

// start starts an agent, and waits until it has confirmed the replicated keyring.
func (l *lab) start(who policy.Principal, d *disk) *agent.Agent {
	l.t.Helper()
	a, err := agent.New(agent.Options{
		Node: catalog.Node{Name: who.Name(), Address: "127.0.0.1"}, Directory: l.core.Directory(), Who: l.o.System, Store: d,
		Log: l.o.Log, Now: time.Now, Rand: rand.Reader, Gossip: &agent.GossipOptions{Bind: "127.0.0.1", Key: l.first},
	})
	if l.server == nil {
		l.server = a
	} else if err == nil {
		_, err = l.server.Join([]string{fmt.Sprintf("127.0.0.1:%d", a.Self().Port)})
	}
	if err != nil {
		l.t.Fatal(err)
	}
	f := &Follower{Agent: func() *agent.Agent { return a }, Log: l.o.Log}
	f.Fetch = func(ctx context.Context, q Query) (Keyring, error) { return l.FetchKeyring(ctx, who, q) }
	var running sync.WaitGroup
	running.Go(func() { f.Run(l.t.Context()) })
	l.t.Cleanup(func() { running.Wait(); _ = a.Close() })
	testkit.Until(l.t, "the agent has confirmed the keyring", func() bool {
		n, c, err := l.prepare(l.t.Context())
		return err == nil && len(c.unconfirmed(n)) == 0
	})

	return a
}

func TestFetchNeedsIssuedCertificateOrKey(t *testing.T) {
	l := newLab(t)
	l.revoked.Store("gone", true)
	for name, c := range map[string]struct {
		who  policy.Principal
		q    Query
		want error
	}{
		"no certificate":         {policy.NewAnonymous(), Query{Node: "a", Proof: proofOf(l.first, "a")}, ErrNotAdmitted},
		"revoked":                {holder("gone", policy.RoleAgent), Query{Node: "gone", Proof: proofOf(l.first, "gone")}, ErrNotAdmitted},
		"file":                   {holder("a", policy.RoleNone), Query{Node: "a"}, errNoProof},
		"file and foreign proof": {holder("a", policy.RoleNone), Query{Node: "a", Proof: proofOf(l.first, "b")}, errNoProof},
		"malformed":              {holder("a", policy.RoleAgent), Query{Node: "a", Report: Report{Keys: []string{"x"}}}, errBadQuery},
		"file and proof":         {holder("a", policy.RoleNone), Query{Node: "a", Proof: proofOf(l.first, "a")}, nil},
		"issued":                 {holder("a", policy.RoleAgent), Query{Node: "a"}, nil},
	} {
		if k, err := l.FetchKeyring(t.Context(), c.who, c.q); !errors.Is(err, c.want) || (len(k.Keys) == 1) != (err == nil) {
			t.Errorf("%s: %d keys, %v", name, len(k.Keys), err)
		}
	}
	for _, verb := range []string{List, Install, Use, Remove} {
		if _, err := l.OperateKeyring(t.Context(), holder("a", policy.RoleAgent), Command{Verb: verb}); err == nil || fault.From(err).Kind != fault.Denied {
			t.Errorf("%s with an agent's certificate: %v", verb, err)
		}
	}
}

func TestRotationStopsForRevokedHostWithCertificateFiles(t *testing.T) {
	l := newLab(t)
	l.start(holder("shared", policy.RoleNone), new(disk))
	l.revoked.Store("shared", true)
	if _, err := l.Rotate(t.Context(), false); !errors.Is(err, errRevokedHost) || !strings.Contains(fault.From(err).Hint, "shared") {
		t.Errorf("got %v", err)
	}
}

// TestRevocationDuringRotation revokes a host that has received the key of an unfinished rotation.
func TestRevocationDuringRotation(t *testing.T) {
	t.Parallel()
	for _, finish := range []bool{false, true} {
		t.Run(fmt.Sprint("finish=", finish), func(t *testing.T) {
			l, d := newLab(t), new(disk)
			l.start(holder("full", policy.RoleAgent), d)
			gone := l.start(holder("gone", policy.RoleAgent), new(disk))
			d.full.Store(true)
			if _, err := l.Rotate(t.Context(), false); err == nil || !strings.Contains(fault.From(err).Hint, "full (it could not store") {
				t.Fatalf("a rotation with a full disk: %v", err)
			}
			if keys := gone.Keyring().Keys; len(keys) != 2 || !bytes.Equal(keys[0], l.first) {
				t.Fatalf("want the previous primary key and one more key, got %d keys", len(keys))
			}
			l.revoked.Store("gone", true)
			d.full.Store(false)
			r, err := l.Rotate(t.Context(), finish)
			keys := l.server.Keyring().Keys
			known := slices.Contains(idsOf(gone.Keyring().Keys), idOf(keys[0]))
			if err != nil || r.Agents != 2 || len(keys) != 1 || known != finish || slices.Contains(r.Exposed, "gone") != known {
				t.Errorf("%+v, %v; %d keys; the revoked host knows the key: %t", r, err, len(keys), known)
			}
		})
	}
}

func TestRestoredKeyringYieldsOnlyToUnknownConfiguredKey(t *testing.T) {
	l, restored := newLab(t), bytes.Repeat([]byte{2}, keySize)
	for retired, want := range map[string][]byte{idOf(l.first): restored, "another": l.first} {
		n, err := l.current(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		n.Keys, n.Retired, n.cluster = []key{{Secret: restored}}, []string{retired}, n.cluster+1
		if err := l.store(t.Context(), n); err != nil {
			t.Fatal(err)
		}
		if n, _, err = l.prepare(t.Context()); err != nil || len(n.Keys) != 1 || n.index(want) != 0 {
			t.Errorf("retired %s: unexpected keyring, %v", retired, err)
		}
	}
}

func FuzzRows(f *testing.F) {
	f.Add([]byte(`{"keys":[{"secret":"X4SYOinf2pTAcAHRhpj7dA==","after":{"time":1}}],"cluster":"7"}`))
	f.Add(make([]byte, keySize))
	f.Add([]byte(`{}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		fuzztest.Limit(t, len(value))
		if r, err := decodeReport(value); err == nil && len(r.Keys) > len(value) {
			t.Error("a report has more keys than bytes")
		}
		if r, err := decodeRing(value); err == nil && len(value) > 0 && len(r.Keys) == 0 {
			t.Error("a row without a key was accepted")
		}
	})
}

func TestExposureLastsUntilRotationExcludesHost(t *testing.T) {
	l, member, knowsCA := newLab(t), "", false
	l.o.LastRemoved = func(context.Context) (string, bool, error) { return member, knowsCA, nil }
	expectThenRotate := func(want Exposure) {
		t.Helper()
		if got, err := l.Exposure(t.Context()); err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Fatalf("want %+v, got %+v, %v", want, got, err)
		}
		if _, err := l.Rotate(t.Context(), false); err != nil {
			t.Fatal(err)
		}
	}
	l.revoked.Store("gone", true)
	expectThenRotate(Exposure{Hosts: []string{"gone"}})
	member, knowsCA = "m2", true
	expectThenRotate(Exposure{Member: "m2", CAFirst: true})
	knowsCA = false
	expectThenRotate(Exposure{Member: "m2"})
	expectThenRotate(Exposure{})
}

func TestOlderAgentThatHasJustLeftDelaysReplication(t *testing.T) {
	l := newLab(t)
	n, c, err := l.prepare(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	o, now := l.o, time.Now()
	o.Now = func() time.Time { return now }
	s := NewService(o)
	n.replicated, c.left = false, []string{"older"}
	for _, want := range []bool{false, true} {
		if err := s.replicate(t.Context(), n, c); err != nil || n.replicated != want {
			t.Fatalf("replicated: %t, %v", n.replicated, err)
		}
		now = now.Add(restartTime)
	}
}
