package node_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// servers starts a cluster of `holdfast server`.
func servers(t *testing.T, size int) []*member {
	t.Helper()
	members := []*member{server(t, "m0")}
	members[0].start()
	for i := 1; i < size; i++ {
		m := server(t, fmt.Sprintf("m%d", i))
		m.config.Join = members[0].token()
		m.start()
		members = append(members, m)
	}
	return members
}

// moveTo gives a stopped member another peer port.
func (m *member) moveTo(port string) {
	m.config.Listen.Peer = config.MustURLs("https://127.0.0.1:" + port)
}

// listed waits until the list of members that m serves has urls for the member of a name.
func (m *member) listed(name string, urls []string) {
	m.t.Helper()
	cl := m.client()
	deadline := time.Now().Add(30 * time.Second)
	for {
		list, err := cl.MemberList(timeout(m.t))
		check(m.t, err)
		for _, x := range list.Members {
			if x.Name == name && slices.Equal(x.PeerURLs, urls) {
				return
			}
		}
		if time.Now().After(deadline) {
			m.t.Fatalf("%s is not listed at %v: %v\n%s", name, urls, list.Members, m.log)
		}
	}
}

// TestMovedMember starts members at other addresses than those in the list of members: a single one, one of three, and then two that have
// exchanged their addresses.
func TestMovedMember(t *testing.T) {
	t.Parallel()
	members := servers(t, 1)
	sole := members[0]
	sole.stop()
	sole.moveTo(fmt.Sprint(testkit.FreePort(t)))
	sole.config.Advertise.Host = "localhost.example"
	sole.config.Advertise.Client = config.MustURLs("https://localhost.example:1")
	sole.start()
	sole.logs("renewed this member's certificates")
	token, err := certs.ParseToken(sole.token())
	check(t, err)
	public := sole.config.Listen.Public[0]
	if want := []string{"localhost.example:" + public.Port(), public.Host}; !slices.Equal(token.Endpoints, want) {
		t.Errorf("a token leads to %q, not to %q", token.Endpoints, want)
	}
	sole.stop()
	sole.config.Advertise.Host, sole.config.Advertise.Client = "127.0.0.1", nil
	sole.start()
	sole.logs("this member's address differs from its address in the member list")
	sole.listed("m0", sole.config.Listen.Peer.Strings())
	for i := 1; i < 3; i++ {
		m := server(t, fmt.Sprintf("m%d", i))
		m.config.Join = sole.token()
		m.start()
		members = append(members, m)
	}
	last := members[2]
	last.stop()
	last.moveTo(fmt.Sprint(testkit.FreePort(t)))
	last.start()
	sole.listed("m2", last.config.Listen.Peer.Strings())

	one, two := members[1], members[2]
	one.stop()
	two.stop()
	ports := []string{one.config.Listen.Peer[0].Port(), two.config.Listen.Peer[0].Port()}
	one.moveTo(ports[1])
	two.moveTo(ports[0])
	one.launch()
	two.launch()
	one.ready()
	two.ready()
	sole.listed("m1", one.config.Listen.Peer.Strings())
	sole.listed("m2", two.config.Listen.Peer.Strings())
	put(t, two.client(), "k", "v")
}

// TestAwayWhileOthersMoved: a member that was down finds the others at addresses that its list of members does not contain.
func TestAwayWhileOthersMoved(t *testing.T) {
	t.Parallel()
	members := servers(t, 3)
	away := members[2]
	away.stop()
	for _, m := range members[:2] {
		m.stop()
		m.moveTo(fmt.Sprint(testkit.FreePort(t)))
	}
	for _, m := range members[:2] {
		m.launch()
	}
	away.start()
	put(t, away.client(), "k", "v")
}

// TestAllMoved: if all members move while all are down, they cannot find each other until one of them gets another's address.
func TestAllMoved(t *testing.T) {
	t.Parallel()
	members := servers(t, 3)
	for _, m := range members {
		m.stop()
		m.moveTo(fmt.Sprint(testkit.FreePort(t)))
	}
	for _, m := range members[1:] {
		m.config.Bootstrap.InitialCluster = "m0=" + members[0].config.Listen.Peer.String()
	}
	for _, m := range members {
		m.launch()
	}
	for _, m := range members {
		m.ready()
	}
	put(t, members[1].client(), "k", "v")
	for _, m := range members {
		members[0].listed(m.config.Name, m.config.Listen.Peer.Strings())
	}
}

// TestJoinerThatNobodyReaches: a member is admitted, but the cluster cannot connect to it. It stops with an error that contains the address, and
// continues when it is started with the right one.
func TestJoinerThatNobodyReaches(t *testing.T) {
	t.Parallel()
	one := server(t, "one")
	one.start()
	two := server(t, "two")
	two.config.Join = one.token()
	two.config.Advertise.Peer = config.MustURLs("https://127.0.0.1:1")
	var ahead atomic.Int64
	two.now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	two.launch()
	two.logs("not ready yet")
	ahead.Store(int64(2 * time.Minute))
	select {
	case <-two.node.Done():
	case <-time.After(20 * time.Second):
		t.Fatalf("it goes on waiting\n%s", two.log)
	}
	if err := two.node.Wait(); err == nil || !strings.Contains(fullText(err), "no peer connected to https://127.0.0.1:1") {
		t.Fatalf("it ended with %v", err)
	}
	two.node, two.now = nil, nil
	two.config.Advertise.Peer = nil
	two.start()
	put(t, two.client(), "k", "v")
}
