package main

import (
	"context"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// fixedMember gives the laboratory's client the responses of a member in one state.
type fixedMember struct {
	clientv3.KV
	clientv3.Maintenance
	id, leader uint64
	alarms     []string
	read       error
}

func (m fixedMember) Get(context.Context, string, ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	return nil, m.read
}

func (m fixedMember) Status(context.Context, string) (*clientv3.StatusResponse, error) {
	return &clientv3.StatusResponse{Header: &etcdserverpb.ResponseHeader{MemberId: m.id}, Leader: m.leader, Errors: m.alarms}, nil
}

func TestOnlyHealthyClusterIsMeasured(t *testing.T) {
	t.Parallel()
	hosts := clustertest.New(t, clustertest.Server, 2).Members
	for name, test := range map[string]struct {
		follower fixedMember
		want     bool
	}{
		"has caught up":     {fixedMember{id: 2, leader: 1}, true},
		"knows no leader":   {fixedMember{id: 2}, false},
		"has an alarm":      {fixedMember{id: 2, leader: 1, alarms: []string{"NOSPACE"}}, false},
		"awaits a snapshot": {fixedMember{id: 2, leader: 1, read: context.DeadlineExceeded}, false},
	} {
		c := &cluster{clients: map[int]*clientv3.Client{}}
		for slot, m := range []fixedMember{{id: 1, leader: 1}, test.follower} {
			c.members = append(c.members, &member{Host: hosts[slot], slot: slot, id: m.id})
			c.clients[slot] = &clientv3.Client{KV: m, Maintenance: m}
		}
		if got := c.well(t.Context(), c.members[0]); got != test.want {
			t.Errorf("if the follower %s, well = %t, want %t", name, got, test.want)
		}
	}
}

func TestLaterFaultDoesNotHideLongOutage(t *testing.T) {
	t.Parallel()
	for after, want := range map[time.Duration]outages{time.Second: nil, 3 * time.Second: {3}} {
		r := recoveries{since: 1, how: frozen, done: make(chan struct{})}
		r.abandon(1 + int64(after))
		if got := r.result(frozen); !slices.Equal(got, want) {
			t.Errorf("with a fault after %v, the outages are %v, want %v", after, got, want)
		}
	}
}

func TestInterruptedIsolationCountsOnlyAsMiss(t *testing.T) {
	t.Parallel()
	for after, want := range map[time.Duration]outages{3 * time.Second: nil, 6 * time.Second: {6}} {
		r := recoveries{since: 1, how: isolated, done: make(chan struct{})}
		r.abandon(1 + int64(after))
		if got := r.result(isolated); !slices.Equal(got, want) {
			t.Errorf("with a fault after %v, the outages are %v, want %v", after, got, want)
		}
	}
}
