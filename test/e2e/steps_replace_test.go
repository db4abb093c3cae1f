package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// victim is a member that is killed during a replacement.
type victim struct {
	name   string
	member func(leader int) int
	stride int // unless each step is killed
}

var victims = []victim{
	{"new-member", func(int) int { return 2 }, 40},
	{"leader", func(leader int) int { return leader }, 12},
	{"other-follower", func(leader int) int { return 1 - leader }, 12},
}

// TestKilledReplacement has a member with an empty disk take the place of the one that it was, and kills a member at its steps meanwhile: the
// new one, the leader, or the other follower. Started again, it goes on, and the cluster is whole in the end.
func TestKilledReplacement(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("minutes; `make test-steps` runs it")
	}
	for _, c := range []struct {
		name  string
		start func(*testing.T) *replacing
	}{{"server", newReplacing}, {"etcd", newReplacingEtcd}} {
		for _, v := range victims {
			t.Run(c.name+"/"+v.name, func(t *testing.T) {
				t.Parallel()
				killInLanes(t, v.stride, func(t *testing.T) func(int) string {
					r := c.start(t)
					return func(n int) string { return r.replace(v, n) }
				})
			})
		}
	}
}

// replacing is a cluster whose member 2 loses its disk again and again. All members are laboratory builds.
type replacing struct {
	t         *testing.T
	dir       string // in which the data directories are
	binary    string
	endpoints []string
	dial      func(endpoints ...string) *clientv3.Client
	args      [3][]string
	env       [3][]string
	data      string // the data directory of member 2
	admit     func() // lets member 2 in anew
	members   [3]*process
	kills     [3]killer
	others    *clientv3.Client // of members 0 and 1

	mu     sync.Mutex
	acked  map[string]string // every key and value that was acknowledged
	writes int
}

// newReplacing makes a cluster of `holdfast server`, whose new member joins with a token.
func newReplacing(t *testing.T) *replacing {
	t.Helper()
	s := newSecured(t, 3)
	r := &replacing{t: t, dir: s.dir, data: s.path("d2")}
	r.dial = func(endpoints ...string) *clientv3.Client { return s.dialAt(t, endpoints...) }
	for i, p := range s.members {
		r.args[i], r.env[i] = p.cmd.Args[1:], s.env(i)
		r.endpoints = append(r.endpoints, s.endpoint(i))
		p.kill()
	}
	r.admit = func() { r.args[2][len(r.args[2])-1] = strings.TrimSpace(s.must("token", "create")) }
	return r.start()
}

// newReplacingEtcd makes a cluster of `holdfast etcd`, which knows the new member by its certificate.
func newReplacingEtcd(t *testing.T) *replacing {
	t.Helper()
	c := layOutCluster(t, 3)
	r := &replacing{t: t, dir: c.dir, data: c.dataDir(2), endpoints: c.endpoints(), admit: func() {}}
	r.dial = func(endpoints ...string) *clientv3.Client {
		cl, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: c.tls(c.client), Logger: zap.NewNop(), DialTimeout: 10 * time.Second})
		check(t, err)
		t.Cleanup(func() { cl.Close() })
		return cl
	}
	for i := range r.args {
		r.args[i], r.env[i] = c.args(i), c.env()
	}
	return r.start()
}

// start starts the members and writes some keys.
func (r *replacing) start() *replacing {
	t := r.t
	t.Helper()
	var err error
	r.binary, err = laboratory()
	check(t, err)
	for i := range r.members {
		r.kills[i] = newKiller(t)
		r.restart(i)
	}
	r.others = r.dial(r.endpoints[:2]...)
	for i := range r.members {
		until(t, "the start", func() error { return r.ready(i) })
	}
	fill(t, r.others, 1000)
	got, err := r.others.Get(t.Context(), "/", clientv3.WithPrefix())
	check(t, err)
	r.acked = map[string]string{}
	for _, kv := range got.Kvs {
		r.acked[string(kv.Key)] = string(kv.Value)
	}
	return r
}

// restart starts member i, as its supervisor would.
func (r *replacing) restart(i int) {
	r.t.Helper()
	r.members[i] = spawnBinary(r.t, r.binary, append(r.env[i][:len(r.env[i]):len(r.env[i])], r.kills[i].env()), r.args[i]...)
}

// replace has member 2 lose its disk and take the place of the one that it was, while the victim is killed before its nth step. before is
// what that was; empty: the new member was ready sooner.
func (r *replacing) replace(v victim, n int) (before string) {
	t := r.t
	t.Helper()
	lost := r.ids()["m2"]
	r.members[2].kill()
	check(t, os.RemoveAll(r.data))
	r.admit()
	who := v.member(r.leader())
	when := fmt.Sprintf("%s killed before step %d", v.name, n)
	r.kills[who].at(t, n)
	r.restart(2)
	stop := r.write()
	until(t, when+": the new member is not ready", func() error {
		if before == "" && r.members[who].ended() {
			_, what, ok := strings.Cut(r.members[who].log.String(), "laboratory: killed before ")
			if !ok {
				t.Fatalf("%s: it ended by itself:\n%s", when, tail(r.members[who].log.String()))
			}
			before = strings.TrimSpace(strings.ReplaceAll(what, r.dir, ""))
			r.restart(who)
		}
		if r.members[2].ended() {
			t.Fatalf("%s (%s): the new member ended:\n%s", when, before, tail(r.members[2].log.String()))
		}
		return r.ready(2)
	})
	stop()
	if before == "" { // its time may still come
		r.members[who].kill()
		if err := os.Remove(string(r.kills[who])); !errors.Is(err, os.ErrNotExist) {
			check(t, err)
		}
		r.restart(who)
	}
	r.whole(when+" ("+before+")", lost)
	return before
}

// ready returns an error until member i serves.
func (r *replacing) ready(i int) error {
	if log := r.members[i].log.String(); !strings.Contains(log, readyLine) {
		return fmt.Errorf("member %d says\n%s", i, tail(log))
	}
	return nil
}

func (p *process) ended() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

// ids are the members' ids by their names.
func (r *replacing) ids() map[string]uint64 {
	r.t.Helper()
	ids := map[string]uint64{}
	until(r.t, "the list of members", func() error {
		ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Second)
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
	r.t.Helper()
	ids := r.ids()
	until(r.t, "no leader", func() error {
		ctx, cancel := context.WithTimeout(r.t.Context(), 5*time.Second)
		defer cancel()
		s, err := r.others.Status(ctx, r.endpoints[0])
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
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for tick(ctx, time.Second) {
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
	t := r.t
	t.Helper()
	for i := range r.members {
		until(t, when, func() error { return r.ready(i) })
	}
	cl := r.dial(r.endpoints[2])
	defer cl.Close()
	until(t, when, func() error {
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
	check(t, err)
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
	for i := range r.members {
		one := r.dial(r.endpoints[i])
		_, err := one.Get(t.Context(), "/") // then it has applied the revision
		check(t, err)
		h, err := one.HashKV(t.Context(), r.endpoints[i], got.Header.Revision)
		check(t, err)
		hashes = append(hashes, h.Hash)
		check(t, one.Close())
	}
	if hashes[0] != hashes[1] || hashes[0] != hashes[2] {
		t.Fatalf("%s: the members' hashes at revision %d are %x", when, got.Header.Revision, hashes)
	}
}
