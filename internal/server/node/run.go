package node

import (
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
)

// run starts the goroutines that run until the member stops.
func (n *Node) run() {
	n.keys.Start()
	for _, start := range n.starters {
		start()
	}
	replicaDone := make(chan error, 1)
	go func() { replicaDone <- n.Replica.Run(n.Life.Ctx) }()
	n.Life.Work.Go(n.becomeReady)
	go func() {
		defer close(n.done)
		var err error
		select {
		case err = <-replicaDone:
			replicaDone <- err
		case <-n.Life.Ctx.Done():
			err = context.Cause(n.Life.Ctx)
		}
		if cause := context.Cause(n.Life.Ctx); errors.Is(cause, member.ErrStartAgain) || errors.Is(cause, ErrRemoved) {
			err = cause
		}
		if err == nil && !n.Life.IsStopping() {
			err = errors.New("the Raft loop exited unexpectedly")
		}
		n.end(n.listed.Ended(err), replicaDone)
	}()
}

const checkpointInterval = 5 * time.Minute

// runClock calls the tick methods of the components that have no timer of their own. It ticks
// less often while no deadline depends on it.
func (n *Node) runClock() {
	grid := n.Life.Grid
	slow := grid.Count(member.SlowPeriod)
	var work, connected <-chan struct{} // work is nil unless the member is idle
	for {
		period := member.ClockPeriod
		if work != nil {
			period = core.IdlePeriod
		}
		select {
		case <-n.Life.Ctx.Done():
			return
		case <-work:
			work, connected = nil, nil
			continue
		case <-connected:
			work, connected = nil, nil
			continue
		case <-grid.Next(period):
		}
		now := n.Env.Now()
		n.Core.Tick(now)
		work, connected = n.Core.Idle(now), nil
		if n.closeExpired {
			for _, l := range n.Registry.CloseExpired(now, n.Log) {
				if n.Authority != nil {
					n.Authority.StaleClients.NoteExpired(l.Certificates[0], l.Subject.CommonName)
				}
			}
			if expires, changed := n.Registry.ExpiresBefore(now.Add(2 * core.IdlePeriod)); expires {
				work = nil
			} else if work != nil {
				connected = changed
			}
		}
		count := grid.Count(member.SlowPeriod)
		if count == slow {
			continue
		}
		slow = count
		for _, i := range n.TLS.All() {
			i.Tick(now)
		}
		if n.Renewal != nil {
			n.Renewal.Tick(now)
		}
	}
}

// housekeep deletes compacted data and compares hashes. The method runs in its own goroutine.
func (n *Node) housekeep() {
	if err := n.Core.Janitor.Housekeep(n.Life.Ctx); err != nil && n.Life.Ctx.Err() == nil {
		n.Log.Error("housekeeping stopped", "error", err)
	}
}

// becomeReady makes a started member ready to serve.
func (n *Node) becomeReady() {
	n.addresses.WarnIfMoved()
	startup := joining.Startup{
		Runtime: n.Runtime(), Core: n.Core, Replica: n.Replica, Stateless: n.Stateless, Replaces: n.Info.Replaces, Addresses: n.addresses,
		Serve: func() { n.listed.WhenFormed(func() { close(n.clients.opened) }) }, Prepare: n.prepare,
	}
	if err := startup.Join(); err != nil {
		if n.Life.Ctx.Err() == nil {
			n.Life.Fail(err)
		}
		return
	}
	if n.etcd != nil {
		n.etcd.WarnIfAlone(n.Core.State())
	}
	if !n.listed.AwaitFormed() {
		return
	}
	close(n.Life.Ready)
	n.Log.Info("ready to serve client requests")
	n.clients.announce()
}
