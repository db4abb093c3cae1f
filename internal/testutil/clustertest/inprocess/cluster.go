package inprocess

import (
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// StartServers starts a cluster of `holdfast server`.
func StartServers(t testing.TB, size int) (members []*Member) {
	t.Helper()
	for i := range size {
		members = append(members, NewServer(t, fmt.Sprint("m", i)))
	}
	FormCluster(members...)
	return members
}

// FormCluster starts the first member, and joins the others to it.
func FormCluster(members ...*Member) {
	members[0].T.Helper()
	for i, m := range members {
		if i > 0 {
			m.Config.Join = members[0].JoinToken()
		}
		m.Start()
	}
	Settle(members...)
}

// JoinToken creates a token with which one member can join the cluster.
func (m *Member) JoinToken() string {
	m.T.Helper()
	answer := Call(m.T, m, api.CreateJoinToken, admintypes.TokenRequest{})
	return answer.Token
}

// MemberNamed returns the only member of the cluster that has a name.
func (m *Member) MemberNamed(name string) *etcdserverpb.Member {
	m.T.Helper()
	list, err := m.Client().MemberList(Context(m.T))
	testkit.Check(m.T, err)
	named := slices.DeleteFunc(list.Members, func(x *etcdserverpb.Member) bool { return x.Name != name })
	if len(named) != 1 {
		m.T.Fatalf("%d members are called %s", len(named), name)
	}
	return named[0]
}
