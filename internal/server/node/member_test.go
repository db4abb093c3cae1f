package node_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// testMember adds the requests of this package's tests to a member.
type testMember struct {
	*inprocess.Member
	t *testing.T
}

// server configures a member of `holdfast server`.
func server(t *testing.T, name string) *testMember {
	return &testMember{inprocess.NewServer(t, name), t}
}

// servers starts a cluster of `holdfast server`.
func servers(t *testing.T, size int) (members []*testMember) {
	t.Helper()
	for i := range size {
		members = append(members, server(t, fmt.Sprint("m", i)))
	}
	formCluster(members...)
	return members
}

// formCluster starts the first member, and joins the others to it.
func formCluster(members ...*testMember) {
	members[0].t.Helper()
	for i, m := range members {
		if i > 0 {
			m.Config.Join = members[0].token()
		}
		m.Start()
	}
	inprocess.Settle(members...)
}

// etcdCluster configures a cluster of `holdfast etcd`.
func etcdCluster(t *testing.T, size int, edits ...func(i int, c *config.Config)) (members []*testMember) {
	for _, m := range inprocess.NewEtcd(t, size, edits...) {
		members = append(members, &testMember{m, t})
	}
	return members
}

// dial connects to the members in the clear.
func dial(t *testing.T, members ...*testMember) *clientv3.Client {
	t.Helper()
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.Config.Advertise.Client.Strings()...)
	}
	return connect(t, clientv3.Config{Endpoints: endpoints})
}

func connect(t *testing.T, c clientv3.Config) *clientv3.Client {
	t.Helper()
	c.DialTimeout, c.Logger = 10*time.Second, zap.NewNop()
	cl, err := clientv3.New(c)
	check(t, err)
	t.Cleanup(func() { cl.Close() })
	return cl
}

func timeout(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	t.Cleanup(cancel)
	return ctx
}
