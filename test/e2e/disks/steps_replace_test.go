package disks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// victim is a member that is killed during a replacement.
type victim struct {
	name                   string
	member                 func(leader int) int
	gateStride, fullStride int
}

var victims = []victim{
	{"new-member", func(int) int { return 2 }, 160, 40},
	{"leader", func(leader int) int { return leader }, 24, 12},
	{"other-follower", func(leader int) int { return 1 - leader }, 24, 12},
}

// TestKilledReplacementCompletes has a member with an empty disk take the place of the one that it was, and kills a member at its steps meanwhile: the
// new one, the leader, or the other follower. Started again, it goes on, and the cluster is whole in the end.
func TestKilledReplacementCompletes(t *testing.T) {
	t.Parallel()
	for _, mode := range []clustertest.Mode{clustertest.Server, clustertest.Etcd} {
		for _, v := range victims {
			t.Run(string(mode)+"/"+v.name, func(t *testing.T) {
				t.Parallel()
				killInLanes(t, sample.Pick(v.gateStride, v.fullStride), func(t *testing.T) func(int) string {
					r := newReplacing(t, mode)
					return func(n int) string { return r.replace(v, n) }
				})
			})
		}
	}
}

// replacing is a cluster whose member 2 loses its disk again and again. All members are laboratory builds.
type replacing struct {
	*fixture.TestCluster
	kills  [3]killer
	others *clientv3.Client // of members 0 and 1

	mu     sync.Mutex
	acked  map[string]string // every key and value that was acknowledged
	writes int
}

// newReplacing starts the members and writes some keys.
func newReplacing(t *testing.T, mode clustertest.Mode) *replacing {
	t.Helper()
	r := &replacing{TestCluster: fixture.WithClients(t, clustertest.Start(t, mode, 3))}
	for i, m := range r.Members {
		m.Kill()
		r.kills[i] = newKiller(t)
		r.kills[i].launch(t, m)
	}
	r.Settle()
	r.others = r.Dial(0, 1)
	fixture.Fill(t, r.others, 1000)
	got, err := r.others.Get(t.Context(), "/", clientv3.WithPrefix())
	testkit.Check(t, err)
	r.acked = map[string]string{}
	for _, kv := range got.Kvs {
		r.acked[string(kv.Key)] = string(kv.Value)
	}
	return r
}

// replace has member 2 lose its disk and take the place of the one that it was, while the victim is killed before its nth step. before is
// what that was; empty: the new member was ready sooner.
func (r *replacing) replace(v victim, n int) (before string) {
	t := r.T
	t.Helper()
	lost := r.ids()["m2"]
	r.Members[2].Kill()
	testkit.Check(t, os.RemoveAll(r.Members[2].DataDir))
	if flags := r.Members[2].Flags; r.Mode == clustertest.Server { // in the mode Etcd, the certificate admits the member
		flags[slices.Index(flags, "--join")+1] = strings.TrimSpace(r.Must("token", "create"))
	}
	who := v.member(r.leader())
	when := fmt.Sprintf("%s killed before step %d", v.name, n)
	r.kills[who].at(t, n)
	r.kills[2].launch(t, r.Members[2])
	stop := r.write()
	testkit.Eventually(t, "the new member is ready, with the "+when, func() error {
		if before == "" && !r.Members[who].Running() {
			_, what, ok := strings.Cut(r.Members[who].Log.String(), "laboratory: killed before ")
			if !ok {
				t.Fatalf("%s: the member exited unexpectedly:\n%s", when, r.Members[who].Log.Tail())
			}
			before = strings.TrimSpace(strings.ReplaceAll(what, r.Dir, ""))
			r.kills[who].launch(t, r.Members[who])
		}
		if !r.Members[2].Running() {
			t.Fatalf("%s (%s): the new member ended:\n%s", when, before, r.Members[2].Log.Tail())
		}
		if !r.Members[2].Log.Contains(clustertest.ReadyLine) {
			return errors.New("it is still starting")
		}
		return nil
	})
	stop()
	if before == "" { // its time may still come
		r.Members[who].Kill()
		if err := os.Remove(string(r.kills[who])); !errors.Is(err, os.ErrNotExist) {
			testkit.Check(t, err)
		}
		r.kills[who].launch(t, r.Members[who])
	}
	r.whole(when+" ("+before+")", lost)
	return before
}

// ids are the members' ids by their names.
func (r *replacing) ids() map[string]uint64 {
	r.T.Helper()
	ids := map[string]uint64{}
	testkit.Eventually(r.T, "the members are listed", func() error {
		ctx, cancel := context.WithTimeout(r.T.Context(), 5*time.Second)
		defer cancel()
		list, err := r.others.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, m := range list.Members {
			ids[m.Name] = m.ID
		}
		return nil
	})
	return ids
}

// leader waits until member 0 or 1 leads.
func (r *replacing) leader() (leader int) {
	r.T.Helper()
	ids := r.ids()
	testkit.Eventually(r.T, "member 0 or 1 is the leader", func() error {
		ctx, cancel := context.WithTimeout(r.T.Context(), 5*time.Second)
		defer cancel()
		s, err := r.others.Status(ctx, r.Members[0].URL(clustertest.Client))
		if err != nil {
			return err
		}
		switch s.Leader {
		case ids["m0"]:
			leader = 0
		case ids["m1"]:
			leader = 1
		default:
			return fmt.Errorf("the leader is %x", s.Leader)
		}
		return nil
	})
	return leader
}

// write writes keys through the members that live, until stop is called.
func (r *replacing) write() (stop func()) {
	ctx, cancel := context.WithCancel(r.T.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for fixture.Wait(ctx, time.Second) {
			r.put(ctx, r.others)
		}
	})
	return func() { cancel(); running.Wait() }
}

// put writes one more key, and remembers it if that is acknowledged.
func (r *replacing) put(ctx context.Context, cl *clientv3.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.writes++
	key, value := fmt.Sprintf("/written/%06d", r.writes), fmt.Sprint("value ", r.writes)
	_, err := cl.Put(ctx, key, value)
	if err == nil {
		r.acked[key] = value
	}
	return err
}

// whole waits until the cluster has three voters and no other member, and looks whether the new one has everything.
func (r *replacing) whole(when string, lost uint64) {
	t := r.T
	t.Helper()
	for i := range r.Members {
		r.Members[i].AwaitReady()
	}
	cl := r.Dial(2)
	defer cl.Close()
	testkit.Eventually(t, when, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		list, err := cl.MemberList(ctx)
		if err != nil {
			return err
		}
		names := map[string]bool{}
		for _, m := range list.Members {
			names[m.Name] = !m.IsLearner && m.ID != lost
		}
		if len(list.Members) != 3 || !names["m0"] || !names["m1"] || !names["m2"] {
			return fmt.Errorf("the members are %v; %x was lost", list.Members, lost)
		}
		return nil
	})
	if err := r.put(t.Context(), cl); err != nil {
		t.Errorf("%s: a write through the new member: %v", when, err)
	}
	got, err := cl.Get(t.Context(), "/", clientv3.WithPrefix())
	testkit.Check(t, err)
	has := map[string]string{}
	for _, kv := range got.Kvs {
		has[string(kv.Key)] = string(kv.Value)
	}
	for key, value := range r.acked {
		if has[key] != value {
			t.Fatalf("%s: the new member has %q for %s, which was acknowledged as %q", when, has[key], key, value)
		}
	}
	var hashes []uint32
	for i := range r.Members {
		one := r.Dial(i)
		_, err := one.Get(t.Context(), "/") // then it has applied the revision
		testkit.Check(t, err)
		h, err := one.HashKV(t.Context(), r.Members[i].URL(clustertest.Client), got.Header.Revision)
		testkit.Check(t, err)
		hashes = append(hashes, h.Hash)
		testkit.Check(t, one.Close())
	}
	if hashes[0] != hashes[1] || hashes[0] != hashes[2] {
		t.Fatalf("%s: the members' hashes at revision %d are %x", when, got.Header.Revision, hashes)
	}
}
