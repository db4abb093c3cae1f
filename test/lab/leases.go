package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/v3"
)

// The history shows whether a lease outlived its last acknowledged renewal. It cannot show a lease
// that expired because the cluster left timely renewals unanswered. The holders in this file renew
// through all members at once, so that the leader receives a renewal whichever member leads. Their
// leases have no keys, and therefore cause no revision.

const (
	renewEvery = 300 * time.Millisecond
	renewLate  = time.Second     // a holder that pauses longer has not renewed in time
	drainTime  = 5 * time.Second // for the queues that a fault leaves behind
)

// delaysRenewals reports whether a fault can keep a timely renewal from the leader. A lease that is
// lost during such a fault proves nothing.
func delaysRenewals(kind string, members int) bool {
	switch kind {
	case "kill-leader", "kill-one":
		return members == 1
	case "cut-answers", "cut-flapping":
		return true
	}
	return !slices.ContainsFunc([]string{"cut-", "site-", "large-", "clock-", "transfer", "replace", "compact"}, func(prefix string) bool { return strings.HasPrefix(kind, prefix) })
}

// interference records when faults may have delayed renewals.
type interference struct {
	mu     sync.Mutex
	active int
	until  time.Time // the end of the last fault's effects
}

// begin records the start of such a fault, and returns a function that records its end.
func (f *interference) begin() (end func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.active++
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.active, f.until = f.active-1, time.Now().Add(drainTime)
	}
}

// drained records that the cluster has recovered, which may be before drainTime has passed.
func (f *interference) drained() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if now := time.Now(); now.Before(f.until) {
		f.until = now
	}
}

// since reports whether a renewal may have been delayed at any time from t on.
func (f *interference) since(t time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.active > 0 || f.until.After(t)
}

// holder keeps one lease alive at a time. It has its own connections, so that no renewal waits
// behind a large response.
type holder struct {
	lab   *laboratory
	ttl   int64
	conns []*clientv3.Client // by slot
}

// holdLeases starts the holders.
func (lab *laboratory) holdLeases(ctx context.Context, work *sync.WaitGroup) {
	for _, ttl := range []int64{3, 6} {
		work.Go(func() {
			h := &holder{lab: lab, ttl: ttl}
			for slot := range lab.c.net.slots {
				conn, err := dial("https://"+lab.c.net.address(slot)+":2379", lab.c.tls)
				if err != nil {
					lab.wrong("laboratory", err.Error())
					return
				}
				defer conn.Close()
				h.conns = append(h.conns, conn)
			}
			for ; ctx.Err() == nil; wait(ctx, renewEvery) {
				members, sent := lab.c.all(), time.Now()
				call, done := context.WithTimeout(ctx, opTimeout)
				grant, err := h.conns[members[rand.IntN(len(members))].slot].Grant(call, ttl)
				if done(); err == nil {
					h.hold(ctx, int64(grant.ID), sent)
				}
			}
		})
	}
}

// renewal is the response to a renewal.
type renewal struct {
	member string
	sent   time.Time
	lost   bool
}

// hold renews a lease until it is lost or ctx is done.
func (h *holder) hold(ctx context.Context, id int64, requested time.Time) {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	tick, responses := time.NewTicker(renewEvery), make(chan renewal)
	defer tick.Stop()
	acknowledged, sent, late := requested, requested, time.Time{}
	for {
		var r renewal
		select {
		case <-ctx.Done():
			return
		case r = <-responses:
		case <-tick.C:
		}
		if time.Since(sent) > renewLate {
			late = time.Now()
		}
		switch {
		case r.member == "":
			sent = time.Now()
			for _, m := range h.lab.c.all() {
				calls.Go(func() { h.renew(ctx, m, id, responses) })
			}
		case !r.lost:
			h.lab.tally("timely lease renewals", 1)
			if r.sent.After(acknowledged) {
				acknowledged = r.sent
			}
		case late.After(acknowledged) || h.lab.faults.interference.since(acknowledged):
			h.lab.tally("leases lost with an excuse", 1)
			return
		default:
			h.lab.wrong("lease", fmt.Sprintf("%s reports that lease %x with a TTL of %d s has expired, although it was renewed through every member every %s; the last acknowledged renewal was sent %s ago",
				r.member, id, h.ttl, renewEvery, time.Since(acknowledged).Round(time.Millisecond)))
			return
		}
	}
}

// renew sends one renewal. The client's KeepAliveOnce would repeat a refused renewal without a pause.
func (h *holder) renew(ctx context.Context, m *member, id int64, responses chan<- renewal) {
	sent := time.Now()
	call, done := context.WithTimeout(ctx, opTimeout)
	defer done()
	stream, err := pb.NewLeaseClient(h.conns[m.slot].ActiveConnection()).LeaseKeepAlive(call)
	if err != nil || stream.Send(&pb.LeaseKeepAliveRequest{ID: id}) != nil {
		return
	}
	if response, err := stream.Recv(); err == nil {
		select {
		case responses <- renewal{m.Name, sent, response.TTL <= 0}:
		case <-ctx.Done():
		}
	}
}
