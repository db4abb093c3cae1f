package joining_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// moveTo gives a stopped member another peer port.
func moveTo(m *inprocess.Member, port string) {
	m.Config.Listen.Peer = config.MustURLs("https://127.0.0.1:" + port)
}

// listed waits until the list of members that m serves has urls for the member of a name.
func listed(m *inprocess.Member, name string, urls []string) {
	m.T.Helper()
	cl := m.Client()
	testkit.Eventually(m.T, "the member list is updated", func() error {
		list, err := cl.MemberList(inprocess.Context(m.T))
		testkit.Check(m.T, err)
		for _, x := range list.Members {
			if x.Name == name && slices.Equal(x.PeerURLs, urls) {
				return nil
			}
		}
		return fmt.Errorf("got %v, want %s at %v", list.Members, name, urls)
	})
}

// TestMovedMember starts members at other addresses than those in the list of members: a single one, one of three, and then two that have
// exchanged their addresses.
func TestMovedMember(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.StartServers(t, 1)
	sole := members[0]
	sole.Stop()
	moveTo(sole, fmt.Sprint(testkit.FreePort(t)))
	sole.Config.Advertise.Host = "localhost.example"
	sole.Config.Advertise.Client = config.MustURLs("https://localhost.example:1")
	sole.Start()
	sole.AwaitLog("renewed this member's certificates")
	token, err := certs.ParseToken(sole.JoinToken())
	testkit.Check(t, err)
	public := sole.Config.Listen.Public[0]
	if want := []string{"localhost.example:" + public.Port(), public.Host}; !slices.Equal(token.Endpoints, want) {
		t.Errorf("a token leads to %q, not to %q", token.Endpoints, want)
	}
	sole.Stop()
	sole.Config.Advertise.Host, sole.Config.Advertise.Client = "127.0.0.1", nil
	sole.Start()
	sole.AwaitLog("this member's address differs from its address in the member list")
	listed(sole, "m0", sole.Config.Listen.Peer.Strings())
	for i := 1; i < 3; i++ {
		m := inprocess.NewServer(t, fmt.Sprintf("m%d", i))
		m.Config.Join = sole.JoinToken()
		m.Start()
		members = append(members, m)
	}
	inprocess.Settle(members...)
	last := members[2]
	last.Stop()
	moveTo(last, fmt.Sprint(testkit.FreePort(t)))
	last.Start()
	listed(sole, "m2", last.Config.Listen.Peer.Strings())

	one, two := members[1], members[2]
	one.Stop()
	two.Stop()
	ports := []string{one.Config.Listen.Peer[0].Port(), two.Config.Listen.Peer[0].Port()}
	moveTo(one, ports[1])
	moveTo(two, ports[0])
	one.Launch()
	two.Launch()
	one.AwaitReady()
	two.AwaitReady()
	inprocess.Settle(members...)
	listed(sole, "m1", one.Config.Listen.Peer.Strings())
	listed(sole, "m2", two.Config.Listen.Peer.Strings())
	inprocess.Put(t, two.Client(), "k", "v")
}

// TestAwayWhileOthersMoved: a member that was down finds the others at addresses that its list of members does not contain.
func TestAwayWhileOthersMoved(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.StartServers(t, 3)
	away := members[2]
	away.Stop()
	for _, m := range members[:2] {
		m.Stop()
		moveTo(m, fmt.Sprint(testkit.FreePort(t)))
	}
	for _, m := range members[:2] {
		m.Launch()
	}
	away.Start()
	inprocess.Put(t, away.Client(), "k", "v")
}

// TestAllMoved: if all members move while all are down, they cannot find each other until one of them gets another's address.
func TestAllMoved(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := inprocess.StartServers(t, 3)
	for _, m := range members {
		m.Stop()
		moveTo(m, fmt.Sprint(testkit.FreePort(t)))
	}
	for _, m := range members[1:] {
		m.Config.Bootstrap.InitialCluster = "m0=" + members[0].Config.Listen.Peer.String()
	}
	inprocess.Start(members...)
	inprocess.Put(t, members[1].Client(), "k", "v")
	for _, m := range members {
		listed(members[0], m.Config.Name, m.Config.Listen.Peer.Strings())
	}
}

// TestJoinerThatNobodyReaches: a member is admitted, but the cluster cannot connect to it. It stops with an error that contains the address, and
// continues when it is started with the right one.
func TestJoinerThatNobodyReaches(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one := inprocess.NewServer(t, "one")
	one.Start()
	two := inprocess.NewServer(t, "two")
	two.Config.Join = one.JoinToken()
	two.Config.Advertise.Peer = config.MustURLs("https://127.0.0.1:1")
	var clock inprocess.Clock
	two.Env.Now = clock.Now
	two.Launch()
	two.AwaitLog("not ready yet")
	clock.Advance(2 * time.Minute)
	if err := two.WaitWithin(20 * time.Second); err == nil || !strings.Contains(inprocess.ErrorText(err), "no peer connected to https://127.0.0.1:1") {
		t.Fatalf("the member exited with %v, want an error that names its address", err)
	}
	two.Env.Now = time.Now
	two.Config.Advertise.Peer = nil
	two.Start()
	inprocess.Put(t, two.Client(), "k", "v")
}

// A refusal by the leader starts an election, and an alternative address may be outdated.
func TestOnlyListedAddressReportsRefusal(t *testing.T) {
	t.Parallel()
	for scheme, m := range map[string]*inprocess.Member{"https://": inprocess.NewServer(t, "one"), "http://": inprocess.NewEtcd(t, 1)[0]} {
		m.Start()
		a, id := &joining.Addresses{Runtime: m.Node.Runtime(), Dialer: m.Node.Dialer, Listed: func(state.Member) ([]string, bool) { return nil, false }}, m.Node.MemberID()
		a.SetFound(id, scheme+inprocess.Address(t))
		address := scheme + inprocess.Address(t)
		for _, isListed := range []bool{true, false} {
			if _, err := a.Dial(t.Context(), id, address); err == nil || errors.Is(err, syscall.ECONNREFUSED) != isListed {
				t.Errorf("%s: got %v; want ECONNREFUSED: %v", scheme, err, isListed)
			}
		}
	}
}
