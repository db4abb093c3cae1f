package health_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func reportsOtherCluster(t *testing.T, m *inprocess.Member) bool {
	s, err := m.Node.Status(t.Context(), member.Self)
	testkit.Check(t, err)
	return slices.ContainsFunc(s.Needs, func(n admintypes.StatusNeed) bool { return n.Reason == "other-cluster" })
}

func TestRebuiltMemberReportsItsPreviousCluster(t *testing.T) {
	t.Parallel()
	etcd := inprocess.NewEtcd(t, 2)
	inprocess.Start(etcd...)
	for rebuilt, previous := range map[*inprocess.Member][]*inprocess.Member{
		inprocess.NewServer(t, "rebuilt"): inprocess.StartServers(t, 2), inprocess.NewEtcd(t, 1)[0]: etcd,
	} {
		previous[0].Stop()
		var clock inprocess.Clock
		rebuilt.Config.Listen.Peer, rebuilt.Env.Now = previous[0].Config.Listen.Peer, clock.Now
		rebuilt.Start()
		for _, want := range []bool{true, false} {
			testkit.Until(t, fmt.Sprint("the problem is reported: ", want), func() bool {
				clock.Advance(time.Second / 2)
				return reportsOtherCluster(t, rebuilt) == want
			})
			previous[1].Stop()
		}
	}
}

func TestOtherClientsOfThePeerPortAreNoCluster(t *testing.T) {
	t.Parallel()
	var clock inprocess.Clock
	m := inprocess.NewServer(t, "a")
	m.Env.Now = clock.Now
	m.Start()
	for range 10 {
		for _, c := range []*tls.Config{nil, {ServerName: "a"}, {ServerName: "a", NextProtos: []string{"h2", authn.PeerProtocol}}, {InsecureSkipVerify: true, NextProtos: []string{authn.PeerProtocol}}} {
			conn, err := net.Dial("tcp", m.Config.Listen.Peer[0].Host)
			testkit.Check(t, err)
			if c != nil {
				conn = tls.Client(conn, c)
			}
			fmt.Fprint(conn, "GET / HTTP/1.0\r\n\r\n")
			io.Copy(io.Discard, conn)
			conn.Close()
		}
		clock.Advance(2 * time.Second)
	}
	for range 10 { // a short burst is not enough either
		m.Node.NoteForeignPeer("127.0.0.1:1")
	}
	if reportsOtherCluster(t, m) {
		t.Error("clients that are not members raised the problem")
	}
}
