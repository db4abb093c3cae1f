package node

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
)

// run starts the goroutines that run until the member stops.
func (n *Node) run() {
	var web http.Handler
	if n.config.Mode == config.ModeEtcd {
		web = peerapi.NewHandler(n.disk.store.Cluster(), lostMembers{n.core, n.replica, n.stateless, n.disk.store.Cluster(), n.etcd.record.Load().Origin}, n.log)
		n.life.work.Go(func() {
			n.life.every(slowPeriod, func(context.Context) { n.etcd.notePeers(n.core) })
		})
	}
	n.memberKeys().start(n.life)
	n.peers.serve(web)
	n.clients.start()
	replicaDone := make(chan error, 1)
	go func() { replicaDone <- n.replica.Run(n.life.ctx) }()
	n.life.work.Go(n.runClock)
	n.life.work.Go(n.repairs.run)
	n.life.work.Go(n.housekeep)
	if n.tracer != nil {
		n.life.work.Go(func() { n.tracer.Run(n.life.ctx, n.replica.Call) })
	}
	n.life.work.Go(n.becomeReady)
	if n.secret != nil {
		n.life.work.Go(n.secret.run)
		n.life.work.Go(func() { n.life.every(slowPeriod, n.pki.staple) })
		n.life.work.Go(func() { n.access.storeLastUses(n.life) })
		n.life.work.Go(func() { n.life.every(slowPeriod, n.access.recordUnknown) })
		n.life.work.Go(func() { n.life.every(slowPeriod, n.recordAgents) })
	}
	if limit := n.config.TLS.StaleTrust; limit > 0 {
		s := staleTrust{limit: limit, core: n.core, registry: n.access.registry, life: n.life}
		n.life.work.Go(s.confirm)
		n.life.work.Go(s.cut)
	}
	n.life.work.Go(n.exportAudit)
	n.life.work.Go(func() { n.reports.keep(func() { n.needs.update(n.life.ctx, n.overview) }) })
	backups := func() { runBackups(n.backups, n.pki != nil, n.life) }
	if n.config.Mode != config.ModeServer {
		n.life.work.Go(backups)
	} else {
		n.life.work.Go(func() {
			if s := (succession{n.disk, n.core}); n.life.awaitReady() {
				if !datadir.Confined(n.env.FS) { // root must not write to a destination that the data names
					n.life.work.Go(backups)
				}
				s.run(n.life, func() bool { return n.replica.Status().Self })
			}
		})
		n.life.work.Go(func() { succession{n.disk, n.core}.keepClusterView(n.life) })
	}
	if len(n.config.Listen.CFSSL) > 0 {
		n.life.work.Go((&signing{
			config: n.config, env: n.env, cluster: n.disk.store.Cluster(), authority: n.authority, admin: n.admin,
			access: n.access, binder: n.binder(), life: n.life,
		}).run)
	}
	if n.peers.rpc != nil {
		n.life.work.Go(func() { serveAgents(n.core, n.authority.AgentContacts, n.gossipKeys, n.peers.rpc, n.life) })
	}
	if l := n.config.Listen; len(l.Consul) > 0 || l.DNS != "" || l.Gossip != "" {
		d := &memberDiscovery{
			config: n.config, env: n.env, disk: n.disk, core: n.core, replica: n.replica, authority: n.authority,
			binder: n.binder(), identity: n.ids.discovery, answers: n.answers, tracer: n.tracer, life: n.life, opened: &n.discoveryServer, keys: n.gossipKeys,
		}
		d.binder.Sockets = nil // the socket options apply only to etcd's ports
		n.life.work.Go(d.run)
	}
	go func() {
		defer close(n.done)
		var err error
		select {
		case err = <-replicaDone:
			replicaDone <- err
		case <-n.life.ctx.Done():
			err = context.Cause(n.life.ctx)
		}
		if cause := context.Cause(n.life.ctx); errors.Is(cause, ErrStartAgain) {
			err = cause
		}
		if err == nil && !n.life.isStopping() {
			err = errors.New("the Raft loop exited unexpectedly")
		}
		n.end(err, replicaDone)
	}()
}

const (
	checkpointInterval = 5 * time.Minute
	clockPeriod        = 100 * time.Millisecond
	slowPeriod         = time.Second
)

// runClock calls the tick methods of the components that have no timer of their own. It ticks
// less often while no deadline depends on it.
func (n *Node) runClock() {
	grid := n.life.grid
	slow := grid.Count(slowPeriod)
	var work, connected <-chan struct{} // work is nil unless the member is idle
	for {
		period := clockPeriod
		if work != nil {
			period = core.IdlePeriod
		}
		select {
		case <-n.life.ctx.Done():
			return
		case <-work:
			work, connected = nil, nil
			continue
		case <-connected:
			work, connected = nil, nil
			continue
		case <-grid.Next(period):
		}
		now := n.env.Now()
		n.core.Tick(now)
		work, connected = n.core.Idle(now), nil
		if n.config.Mode == config.ModeServer || n.config.TLS.CloseExpired {
			n.access.registry.CloseExpired(now, n.log)
			if expires, changed := n.access.registry.ExpiresBefore(now.Add(2 * core.IdlePeriod)); expires {
				work = nil
			} else if work != nil {
				connected = changed
			}
		}
		count := grid.Count(slowPeriod)
		if count == slow {
			continue
		}
		slow = count
		for _, i := range n.ids.all() {
			i.Tick(now)
		}
		if n.renewal != nil {
			n.renewal.tick(now)
		}
	}
}

// housekeep deletes compacted data and compares hashes. The method runs in its own goroutine.
func (n *Node) housekeep() {
	if err := n.core.Janitor.Housekeep(n.life.ctx); err != nil && n.life.ctx.Err() == nil {
		n.log.Error("housekeeping stopped", "error", err)
	}
}

// timedMachine measures how long applying entries takes, and logs slow calls.
type timedMachine struct {
	*core.Core
	limit   time.Duration
	log     *slog.Logger
	metrics *memberMetrics
	tracer  *tracing.Tracer // may be nil
}

// Apply implements replica.Machine.
func (m timedMachine) Apply(entries []replica.Entry) ([]replica.Decision, error) {
	start := time.Now()
	decisions, err := m.Core.Apply(entries)
	took := time.Since(start)
	m.metrics.applied(took, took > m.limit)
	if m.tracer != nil && err == nil {
		m.tracer.Applied(entries[0].Index, entries[len(entries)-1].Index, start, start.Add(took))
	}
	if took > m.limit {
		m.log.Warn("apply request took too long", "took", took, "expected-duration", m.limit, "entries", len(entries))
	}
	return decisions, err
}

// becomeReady makes a started member ready to serve. Under `holdfast server` it also creates the CA
// or requests this member's promotion.
func (n *Node) becomeReady() {
	n.addresses.warnIfMoved()
	a := &startup{
		config: n.config, now: n.env.Now, disk: n.disk, core: n.core, replica: n.replica,
		addresses: n.addresses, clients: n.clients, life: n.life, stateless: n.stateless,
	}
	if n.pki != nil {
		a.prepare = func(ctx context.Context) error {
			if err := n.secret.follow(ctx); err != nil { // before this member encrypts anything
				return err
			}
			if err := n.renewal.setUp(ctx); err != nil {
				return err
			}
			if err := (succession{n.disk, n.core}).yield(ctx); err != nil {
				return err
			}
			n.pki.staple(ctx)
			if err := n.core.ConfirmTrust(ctx); err != nil { // a ready member must be able to serve all clients
				return err
			}
			return n.encryption.declare(ctx, n.core, n.disk.store.Member(), n.pki.secret)
		}
	}
	if err := a.join(); err != nil {
		if n.life.ctx.Err() == nil {
			n.life.fail(err)
		}
		return
	}
	if n.etcd != nil {
		n.etcd.warnIfAlone(n.core)
	}
	close(n.life.ready)
	n.log.Info("ready to serve client requests")
	n.clients.announce()
	if n.config.Seal.ScrubBytesPerSecond > 0 {
		n.life.work.Go(func() {
			metrics := n.agentMetrics
			if n.api != nil {
				metrics = n.api.Registry()
			}
			n.repairs.scrub(metrics)
		})
	}
}
