package bootstrap

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/state"
)

// These URLs are only compared. No test connects to them.
const (
	peerA, peerB, peerC = "http://127.0.0.1:1", "http://127.0.0.1:2", "http://127.0.0.1:3"
	twoPeers            = "a=" + peerA + ",b=" + peerB
)

func etcdCreator(name, advertised, cluster, token string) *Creator {
	c := config.Etcd()
	c.Name, c.Advertise.Peer = name, config.MustURLs(advertised)
	c.Bootstrap.InitialCluster, c.Bootstrap.Token = cluster, token
	return &Creator{Config: c}
}

func TestInitialRefusesInconsistentFlags(t *testing.T) {
	t.Parallel()
	for name, cr := range map[string]*Creator{
		"unlisted name":        etcdCreator("c", peerA, twoPeers, ""),
		"URL of another peer":  etcdCreator("a", peerB, twoPeers, ""),
		"URL not advertised":   etcdCreator("a", peerA, twoPeers+",a="+peerC, ""),
		"invalid cluster list": etcdCreator("a", peerA, "a=", ""),
	} {
		if _, _, err := cr.initial(t.Context(), ""); err == nil {
			t.Errorf("%s: the flags were accepted", name)
		}
	}
}

func TestInitialMembersAgreeOnIDs(t *testing.T) {
	t.Parallel()
	initial := func(name, advertised, cluster, token string) *Member {
		m, _, err := etcdCreator(name, advertised, cluster, token).initial(t.Context(), "")
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
	a, b := initial("a", peerA, twoPeers, "one"), initial("b", peerB, "b="+peerB+",a="+peerA, "one")
	if a.Cluster != b.Cluster || a.Member == b.Member || !slices.Contains(a.Voters, b.Member) || !slices.Contains(b.Voters, a.Member) {
		t.Errorf("the members disagree: %+v and %+v", a, b)
	}
	if other := initial("a", peerA, twoPeers, "two"); other.Cluster == a.Cluster || other.Member == a.Member {
		t.Errorf("another token gives the same IDs: %+v", other.Info)
	}
}

func TestJoinRequiresMatchingMembers(t *testing.T) {
	t.Parallel()
	cr := etcdCreator("b", peerB, twoPeers, "")
	peers, err := config.ParseInitialCluster(twoPeers)
	if err != nil {
		t.Fatal(err)
	}
	join := func(urls ...string) (*Member, error) {
		var running []state.Member
		for i, u := range urls {
			running = append(running, state.Member{ID: uint64(i + 1), PeerURLs: []string{u}})
		}
		return cr.validateAgainstCluster(t.Context(), 7, running, peers, 1)
	}
	for _, urls := range [][]string{{peerA}, {peerA, peerC}, {peerC, peerB}, {peerA, peerB, peerC}} {
		if m, err := join(urls...); m != nil || err == nil || fault.From(err).Kind != fault.Conflict {
			t.Errorf("cluster at %v: got %+v, %v; want a conflict", urls, m, err)
		}
	}
	if m, err := join(peerB, peerA); err != nil || m.Cluster != 7 || m.Member != 1 || len(m.Voters) != 0 {
		t.Errorf("got %+v, %v; want member 1 of cluster 7 without initial voters", m, err)
	}
}

func TestRandomIDIsNeverZero(t *testing.T) {
	t.Parallel()
	if _, err := RandomID(bytes.NewReader(make([]byte, 12))); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("exhausted source: got %v", err)
	}
	if id, err := RandomID(bytes.NewReader(append(make([]byte, 15), 9))); id != 9 || err != nil {
		t.Errorf("got %d, %v; want 9", id, err)
	}
}
