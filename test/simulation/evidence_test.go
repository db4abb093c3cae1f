package simulation

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/test/history"
)

// evidenceFaults draws the faults that give followers false evidence of their leader's exit.
func evidenceFaults(rng *rand.Rand, duration time.Duration) (faults []scheduled) {
	for _, kind := range []string{"mislead-one", "mislead-all", "mislead-all", "depose"} {
		faults = append(faults, scheduled{length(rng, 10*time.Second, duration-time.Minute), kind, rng.Uint64()})
	}
	return faults
}

// others returns the running members except m.
func (w *world) others(m *member) []*member {
	return slices.DeleteFunc(w.present(), func(x *member) bool { return x == m || !x.up() })
}

// refuse reports to each witness that m has refused a connection, whether or not m is running.
func (w *world) refuse(m *member, witnesses ...*member) {
	for _, x := range witnesses {
		run := x.boots
		w.on(x, length(w.refusals, 0, 2*w.plan.NetDelay), func() {
			if !x.up() || x.boots != run {
				return
			}
			w.do(x, "is refused by "+m.name(), func() error {
				switch {
				case x.stepper.Replica().Status().Leader != m.id:
				case !x.core.EarlyElections():
					w.stats.GatedEvidence++
				case m.up():
					w.stats.FalseEvidence++
				default:
					w.stats.TrueEvidence++
				}
				x.stepper.Refused(m.id)
				return nil
			})
		})
	}
}

// exited makes the host of a dead process refuse the members that can reach it.
func (w *world) exited(m *member) {
	w.refuse(m, slices.DeleteFunc(w.others(m), func(x *member) bool { return !w.net.both(x, m) })...)
}

// mislead repeatedly gives false evidence to the witnesses while they forward a write. Half of the
// time, their links to the leader break first, so that the outcome of the write is unknown.
func (w *world) mislead(rng *rand.Rand, leader *member, witnesses ...*member) {
	var at time.Duration
	for range 1 + rng.IntN(6) {
		for _, m := range witnesses {
			c := w.guest(m, rng)
			w.after(at, func() {
				c.ask(history.Request{Kind: history.Put, Key: "forwarded", Value: c.value()}, func(history.Response, history.Outcome) {})
			})
		}
		severs := rng.IntN(2) == 0
		w.after(at+length(rng, w.plan.NetDelay/2, 2*w.plan.NetDelay), func() {
			for _, l := range leader.links {
				if severs && (slices.Contains(witnesses, l.from) || slices.Contains(witnesses, l.to)) {
					w.net.sever(w, l)
				}
			}
			w.refuse(leader, witnesses...)
		})
		at += length(rng, 0, 2*w.plan.Heartbeat)
	}
}

// misleadOne misleads one follower about a healthy leader.
func (w *world) misleadOne(rng *rand.Rand) {
	leader := w.leader()
	if followers := w.others(leader); leader != nil && len(followers) > 0 {
		w.mislead(rng, leader, followers[rng.IntN(len(followers))])
	}
}

// misleadAll misleads all followers about a healthy, partitioned or paused leader.
func (w *world) misleadAll(rng *rand.Rand) {
	leader := w.leader()
	if leader == nil {
		return
	}
	w.mislead(rng, leader, w.others(leader)...)
	w.after(length(rng, 0, 2*w.plan.NetDelay), func() {
		switch rng.IntN(3) {
		case 0:
			w.cutOff(leader, length(rng, 0, 2*w.plan.Election))
		case 1:
			leader.pauseFor(length(rng, 0, w.plan.Election))
		}
	})
}

// cutOff partitions m from the other members for d. Clients still reach it.
func (w *world) cutOff(m *member, d time.Duration) {
	w.log("%s is cut off for %v", m.name(), d)
	for _, x := range w.present() {
		block := func(by int) { w.net.block(w, m, x, by); w.net.block(w, x, m, by) }
		block(1)
		w.after(d, func() { block(-1) })
	}
}

// guest returns an additional client, which asks m while m is running.
func (w *world) guest(m *member, rng *rand.Rand) *client {
	w.guests++
	c := w.newClient(1000+w.guests, "guest", rand.New(rand.NewPCG(rng.Uint64(), 0)))
	c.pinned, c.act = m, func() {}
	return c
}

// deposal is the scenario in which a leader renews leases and a session after its successor has been
// elected. One lease and the session are read just before their TTL ends. The other lease is revoked
// through the successor. The history checker judges the responses.
type deposal struct {
	*client
	leader, follower *member
	kept, revoked    int64 // leases
	session, key     string
	leaseEnd         time.Duration // according to the last acknowledged renewal
	sessionEnd       time.Duration
}

const deposalTTL = 10 * time.Second

// deposalStep sends a request, and reports whether the request has succeeded.
type deposalStep func(done func(ok bool))

func (w *world) depose(rng *rand.Rand) {
	leader := w.leader()
	followers := w.others(leader)
	if leader == nil || len(followers) < 2 {
		return
	}
	d := &deposal{client: w.guest(leader, rng), leader: leader, follower: followers[rng.IntN(len(followers))]}
	d.kept, d.revoked = int64(d.number)<<32, int64(d.number)<<32|1
	d.session, d.key = fmt.Sprintf("%08x-0000-0000-0000-000000000000", d.number), fmt.Sprint("d/", d.number)
	ttl := int64(deposalTTL / time.Second)
	steps := []deposalStep{
		d.etcdStep(history.Request{Kind: history.LeaseGrant, Lease: d.kept, TTL: ttl}),
		d.etcdStep(history.Request{Kind: history.LeaseGrant, Lease: d.revoked, TTL: ttl}),
		d.etcdStep(history.Request{Kind: history.Put, Key: d.key, Value: d.value(), Lease: d.kept}),
		d.consulStep(history.ConsulOperation{Kind: history.SessionCreate, Session: d.session, TTL: int64(deposalTTL), NoChecks: true}),
		d.consulStep(history.ConsulOperation{Kind: history.ConsulAcquire, Key: d.key, Value: d.value(), Session: d.session}),
	}
	renewals := []deposalStep{
		d.renewal(&d.leaseEnd, d.etcdStep(history.Request{Kind: history.KeepAlive, Lease: d.kept})),
		d.renewal(&d.sessionEnd, d.consulStep(history.ConsulOperation{Kind: history.SessionRenew, Session: d.session})),
		d.renewal(new(time.Duration), d.etcdStep(history.Request{Kind: history.KeepAlive, Lease: d.revoked})),
	}
	d.run(slices.Concat(steps, renewals, []deposalStep{d.elect}, slices.Repeat(renewals, 20)))
}

// run takes the steps in order, until one of them fails.
func (d *deposal) run(steps []deposalStep) {
	if len(steps) == 0 || d.w.over || !d.leader.up() {
		return
	}
	steps[0](func(ok bool) {
		if ok {
			d.w.after(20*time.Millisecond, func() { d.run(steps[1:]) })
		}
	})
}

func (d *deposal) etcdStep(r history.Request) deposalStep {
	return func(done func(bool)) {
		d.ask(r, func(a history.Response, o history.Outcome) {
			done(o == history.Answered && (r.Kind != history.KeepAlive || a.TTL > 0))
		})
	}
}

func (d *deposal) consulStep(o history.ConsulOperation) deposalStep {
	return func(done func(bool)) {
		d.askConsul(o, 0, func(a history.ConsulOperation, _ history.Outcome) { done(a.Done) })
	}
}

// renewal wraps a step that extends a TTL until *end. It is skipped while another renewal is in
// flight; see client.renew.
func (d *deposal) renewal(end *time.Duration, renew deposalStep) deposalStep {
	w := d.w
	leads := func(m *member) bool { return m.up() && m.stepper.Replica().Status().Self }
	return func(done func(bool)) {
		if w.onLeader {
			done(true)
			return
		}
		asked := w.now()
		deposed := slices.ContainsFunc(w.members, func(m *member) bool { return m.leads > d.leader.leads })
		w.onLeader = true
		renew(func(ok bool) {
			if w.onLeader = false; ok {
				*end = asked + deposalTTL
			}
			if ok && deposed && leads(d.leader) {
				w.stats.DeposedRenewals++
			}
			done(ok && leads(d.leader))
		})
	}
}

// elect cuts off the leader, which has just obtained a proof of its leadership, and misleads its
// followers. The partition outlasts the TTL, so that no renewal reaches the successor in time.
func (d *deposal) elect(done func(bool)) {
	w := d.w
	w.cutOff(d.leader, deposalTTL+w.plan.Election)
	w.refuse(d.leader, w.others(d.leader)...)
	if d.rng.IntN(3) == 0 {
		d.leader.pauseFor(length(d.rng, 0, 300*time.Millisecond))
	}
	ask := func(r history.Request) { w.guest(d.follower, d.rng).ask(r, func(history.Response, history.Outcome) {}) }
	w.after(3*w.plan.NetDelay, func() { ask(history.Request{Kind: history.LeaseRevoke, Lease: d.revoked}) })
	w.after(deposalTTL/2, func() {
		soon := w.now() + 6*w.plan.NetDelay // when a read would return
		w.after(max(0, d.leaseEnd-soon), func() { ask(history.Request{Kind: history.Range, Key: d.key}) })
		w.after(max(0, d.sessionEnd-soon), func() {
			w.guest(d.follower, d.rng).askConsul(history.ConsulOperation{Kind: history.ConsulGet, Key: d.key}, 0, func(history.ConsulOperation, history.Outcome) {})
		})
	})
	done(true)
}

// simulateEvidence injects a fault n times into three members that have the default timeouts.
func simulateEvidence(t *testing.T, level uint32, kind string, n int, interval time.Duration) result {
	t.Helper()
	p := planOf(1)
	p.Members, p.Level, p.Knows, p.Upgraded, p.RaiseTraps = 3, level, level, false, false
	p.Heartbeat, p.Election, p.Beat = 100*time.Millisecond, time.Second, 100*time.Millisecond
	p.NetDelay, p.DiskDelay, p.ApplyDelay = time.Millisecond, time.Millisecond, time.Millisecond
	p.KeepEntries = 1000 // a snapshot would leave outcomes unknown
	p.Clients, p.Faults, p.Duration = []string{"whole"}, nil, 5*time.Second
	for i := range n {
		p.Faults = append(p.Faults, scheduled{p.Duration, kind, uint64(i)})
		p.Duration += interval
	}
	r := simulate(t, p, nil, nil)
	for _, v := range r.violations {
		t.Errorf("level %d: %s", level, v)
	}
	return r
}

func TestRenewalByDeposedLeaderIsHonored(t *testing.T) {
	for _, level := range []uint32{state.EarlyElectionLevel - 1, state.EarlyElectionLevel} {
		r := simulateEvidence(t, level, "depose", 3, 25*time.Second)
		if want := level >= state.EarlyElectionLevel; (r.stats.DeposedRenewals > 0) != want {
			t.Errorf("level %d: want renewals by a deposed leader only with early elections: %s", level, r.stats)
		}
		if r.judged["ends of leases judged"] != 3 || r.judged["holders of locks judged"] != 3 {
			t.Errorf("level %d: want three leases and three sessions judged, got %s", level, judgedText(r.judged))
		}
	}
}

func TestMisledFollowersApplyWritesOnce(t *testing.T) {
	one := simulateEvidence(t, state.MaxLevel, "mislead-one", 20, 2*time.Second).stats
	if one.Elections != 1 || one.FalseEvidence < 20 || one.Unknown != 0 {
		t.Errorf("one misled follower: want only the first election, and no unknown outcome: %s", one)
	}
	all := simulateEvidence(t, state.MaxLevel, "mislead-all", 20, 3*time.Second).stats
	if all.Elections < 10 || all.Unknown != 0 {
		t.Errorf("all followers misled: want elections, and no unknown outcome: %s", all)
	}
	if one.Duplicates+all.Duplicates == 0 {
		t.Error("no batch was committed twice, so the runs do not show that a copy is ignored")
	}
}
