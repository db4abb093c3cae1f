package lifecycle

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// This file has the steps of the listed mode that inject random faults while a client writes to every
// host. A round loses only a minority of the disks, so the cluster must recover without an operator.

// fault is what happens to a running member.
type fault string

const (
	isolation fault = "isolate"  // no connection passes in either direction
	misroute  fault = "misroute" // its addresses lead to another member, as after a stale DNS answer
	diskLoss  fault = "wipe"
	takeover  fault = "move" // its addresses lead to an empty host, while it still runs
	kill      fault = "kill"
	restart   fault = "restart"
)

var allFaults = []fault{isolation, misroute, diskLoss, takeover, kill, restart}

const (
	faultsPerRound = 4
	longestPause   = 6 * time.Second // after a fault
)

// faultRound is the state of one round of faults.
type faultRound struct {
	*world
	ctx     context.Context // ends the writers
	writers sync.WaitGroup
	spare   int     // the disks that the round may still lose
	zombies []*host // still run, although their addresses lead to new hosts
}

// bootstrapUnderFaults starts the hosts of a new site in any order, and disturbs their bootstrap.
func (w *world) bootstrapUnderFaults() {
	w.newSite(max(len(w.members), 3))
	w.site.relays = newRelays(w.t)
	w.site.relays.heal(w.members)
	w.configure()

	w.history = &history{number: len(w.histories) + 1}
	w.histories = append(w.histories, w.history)
	w.underFaults(func(r *faultRound) {
		for _, h := range w.shuffled(w.members) {
			w.startHosts(h)
			r.elapse(longestPause / 4)
		}
	})
}

// faults disturbs a running cluster.
func (w *world) faults() { w.underFaults(func(*faultRound) {}) }

// underFaults calls begin, injects a round of faults, and ends them. Then exactly one cluster must have
// acknowledged writes. The check after the step requires that every member has those writes.
func (w *world) underFaults(begin func(*faultRound)) {
	w.pauseWrites()
	ctx, cancel := context.WithCancel(context.Background())
	r := &faultRound{world: w, ctx: ctx}
	stopWriters := func() {
		cancel()
		r.writers.Wait()
	}
	defer stopWriters()
	if w.suffers(disksLost) {
		r.spare = (len(w.members) - 1) / 2
	}

	for _, h := range w.members {
		r.writeTo(h)
	}
	begin(r)
	for range faultsPerRound {
		r.inject()
		r.elapse(longestPause)
	}

	w.crash(r.zombies...)
	w.site.relays.heal(w.members)
	w.startSite()
	stopWriters()

	for _, h := range w.members {
		key := w.newFile("data/last")
		w.awaitQuickly("accepts "+h.name, func() error {
			key += "+" // Each key is written once.
			return r.put(h, key)
		})
	}
	if clusters := slices.Collect(maps.Keys(maps.Collect(w.site.clusters.Range))); len(clusters) != 1 || clusters[0] == "" {
		failf("the clusters %q have acknowledged writes, want exactly one", clusters)
	}
	w.resumeWrites()
}

// writeTo writes to a host until the round ends, whether or not the host runs.
func (r *faultRound) writeTo(h *host) {
	prefix := r.newFile("data/writer") + "-"
	r.writers.Go(func() {
		for n := 0; wait.For(r.ctx, 100*time.Millisecond); n++ {
			_ = r.put(h, prefix+strconv.Itoa(n)) // Only acknowledged writes count.
		}
	})
}

// put adds a write to the history, and notes which cluster has acknowledged it.
func (r *faultRound) put(h *host, key string) error {
	var answer struct {
		Header struct {
			Cluster  string `json:"cluster_id"`
			Revision int64  `json:",string"`
		}
	}
	acknowledge := r.history.send(key, time.Now())
	if err := h.call(http.MethodPost, "/v3/kv/put", map[string][]byte{"key": []byte(key), "value": valueOf(key)}, &answer); err != nil {
		return err
	}

	acknowledge(answer.Header.Revision, time.Now())
	r.site.clusters.Store(answer.Header.Cluster, true)
	return nil
}

// draw returns the next fault that the round can afford. Faults come from shuffled decks, so that a
// few rounds have every kind.
func (r *faultRound) draw() fault {
	affordable := func(f fault) bool { return r.spare > 0 || f != diskLoss && f != takeover }
	s := r.site
	if !slices.ContainsFunc(s.deck, affordable) {
		for _, i := range r.random.Perm(len(allFaults)) {
			s.deck = append(s.deck, allFaults[i])
		}
	}

	i := slices.IndexFunc(s.deck, affordable)
	next := s.deck[i]
	s.deck = slices.Delete(s.deck, i, i+1)
	return next
}

// inject lets one fault happen to any member, or starts that member if it is down.
func (r *faultRound) inject() {
	i := r.random.IntN(len(r.members))
	h := r.members[i]
	if !h.Running() {
		r.startHosts(h)
		return
	}

	next := r.draw()
	r.t.Logf("step %d: %s %s", r.step, next, h)
	r.record("# %s %s", next, h)
	switch next {
	case isolation:
		r.site.relays.isolate(r.members, h)
	case misroute:
		r.site.relays.misroute(r.members, h, r.members[(i+1)%len(r.members)])
	case diskLoss:
		r.spare--
		r.wipeHosts(h)
		r.startHosts(h)
	case takeover:
		r.spare--
		r.zombies = append(r.zombies, h)
		r.members[i] = r.newHost(false)
		r.members[i].entry = h.entry
		r.writeTo(r.members[i])
		r.site.relays.heal(r.members)
		r.launchSite()
	case kill:
		r.crash(h)
	case restart:
		r.crash(h)
		r.startHosts(h)
	}
}

// elapse lets the members work for a random time. No result depends on its length.
func (r *faultRound) elapse(limit time.Duration) {
	wait.For(r.ctx, time.Duration(r.random.Int64N(int64(limit))))
}
