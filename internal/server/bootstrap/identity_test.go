package bootstrap

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/datadir"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// serverCreator returns a Creator for `holdfast server` with an empty data directory.
func serverCreator(t *testing.T) *Creator {
	c, log := config.Etcd(), slog.New(slog.DiscardHandler)
	c.DataDir = filepath.Join(t.TempDir(), "data")
	d, err := datadir.Open(c, datadir.System(log))
	noError(t, err)
	t.Cleanup(func() { noError(t, d.Close()) })
	c.Mode = config.ModeServer
	return &Creator{Config: c, Data: d, Env: authn.Env{Now: time.Now, Rand: rand.Reader, Log: log}}
}

func TestMissingOrTruncatedSecretsAreRefused(t *testing.T) {
	t.Parallel()
	d := serverCreator(t).Data
	if _, err := LoadIdentity(d); !errors.Is(err, datadir.ErrDamaged) {
		t.Errorf("missing identity: got %v", err)
	}
	if _, err := LoadSecret(d); !errors.Is(err, datadir.ErrDamaged) {
		t.Errorf("missing secret: got %v", err)
	}
	for size, want := range map[int]error{0: datadir.ErrDamaged, SecretSize + 1: datadir.ErrDamaged, 2 * SecretSize: nil} {
		noError(t, StoreSecret(d, make([]byte, size)))
		if _, err := LoadSecret(d); !errors.Is(err, want) {
			t.Errorf("secret of %d bytes: got %v, want %v", size, err, want)
		}
	}
}

func TestNewClusterStoresIdentity(t *testing.T) {
	t.Parallel()
	cr := serverCreator(t)
	m, err := cr.Member(t.Context())
	noError(t, err)
	if !m.Secure || m.Cluster == 0 || !slices.Equal(m.Voters, []uint64{m.Member}) {
		t.Errorf("got %+v, want the only voter of a secure cluster", m)
	}
	id, err := LoadIdentity(cr.Data)
	noError(t, err)
	for _, p := range []authn.Pair{id.Peer, id.Serve} {
		noError(t, errors.Join(p.Chain[0].CheckSignatureFrom(p.Chain[1]), p.Chain[1].CheckSignatureFrom(id.Signs.Root)))
	}
	noError(t, id.Serve.Chain[0].VerifyHostname("localhost"))

	if a, ok, err := id.LoadAuthority(cr.Data); !ok || err != nil || len(a.Issuers) != len(authority.Roles()) {
		t.Errorf("got %d issuers, %v, %v", len(a.Issuers), ok, err)
	}
	noError(t, ForgetAuthority(cr.Data))
	if _, ok, err := id.LoadAuthority(cr.Data); ok || err != nil {
		t.Errorf("after ForgetAuthority: got %v, %v", ok, err)
	}
}

func TestNextRequiresAdmission(t *testing.T) {
	t.Parallel()
	d, next := serverCreator(t).Data, &Next{Left: 7}
	noError(t, next.Store(d))
	if n, err := LoadNext(d); n != nil || err != nil {
		t.Errorf("before admission: got %+v, %v", n, err)
	}
	next.Answer = &pkitypes.JoinResponse{Member: 9}
	noError(t, next.Store(d))
	if n, err := LoadNext(d); n == nil || n.Left != 7 || n.Answer.Member != 9 {
		t.Errorf("after admission: got %+v, %v", n, err)
	}
	noError(t, ForgetNext(d))
	if n, err := LoadNext(d); n != nil || err != nil {
		t.Errorf("after ForgetNext: got %+v, %v", n, err)
	}
}

func TestHostsOfOmitsWildcardsAndSockets(t *testing.T) {
	t.Parallel()
	got := HostsOf(config.URLs{
		{Scheme: "https", Host: "0.0.0.0:1"}, {Scheme: "https", Host: "[::]:1"}, {Scheme: "unix", Host: "socket:1"},
		{Scheme: "https", Host: "a.example:1"}, {Scheme: "https", Host: "a.example:2"},
	})
	if want := []string{"127.0.0.1", "::1", "a.example", "localhost"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
