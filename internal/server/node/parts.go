package node

import (
	"context"
	"errors"
	"fmt"
	mrand "math/rand/v2"
	"net"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/health"
	"holdfast.dev/holdfast/internal/server/memberkeys"
	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
)

// This file contains the parts that several modes share.

func (n *Node) readEncryption(context.Context) (err error) {
	if n.encryption, err = memberkeys.OpenEncryption(n.Config.Seal, n.Log); err == nil {
		n.warnings = append(n.warnings, n.encryption.Warnings...)
	}
	return err
}

func (n *Node) openDataDir(ctx context.Context) (err error) {
	n.Data, err = datadir.Await(ctx, n.Log, func() (*datadir.Dir, error) { return datadir.Open(n.Config, n.Env.Starting(ctx).DataDir()) })
	if err == nil {
		n.onClose(n.Data.Close)
		n.everySecond(func(context.Context) {
			if err := n.Data.CheckInPlace(); err != nil {
				n.Life.Fail(err)
			}
		})
	}
	return err
}

// closeLog closes the Raft log, unless the replica owns it.
func (n *Node) closeLog() error {
	if n.Store == nil || n.Replica != nil {
		return nil
	}
	return n.Store.Close()
}

func (n *Node) openTracer(ctx context.Context) error {
	if err := n.OpenTraces(ctx); err != nil || n.Tracer == nil {
		return err
	}
	n.onClose(func() error { n.CloseTraces(); return nil })
	n.background(func() { n.Tracer.Run(n.Life.Ctx, n.Replica.Call) })
	return nil
}

// openCore opens the state and the audit log, and creates core on top of them.
func (n *Node) openCore(context.Context) error {
	machine, stateless, err := n.Repairer.Open(n.Disk.StateStart(n.stateOptions))
	if err != nil {
		return err
	}
	n.Stateless, n.Health.RefusedBeforeStart = stateless, machine.Refusals().Count
	n.Health.ForceIgnored = n.Config.Bootstrap.ForceNewCluster && !n.Disk.Force
	err = n.openAudit()
	n.onClose(func() error {
		if n.Core != nil {
			machine = n.Core.Release() // a snapshot may have replaced the state
		}
		return errors.Join(machine.Close(), machine.Engine().Close())
	})
	if err != nil {
		return err
	}
	o, err := n.coreOptions(machine)
	if err != nil {
		return err
	}
	n.background(n.runClock, n.housekeep, func() { n.Core.Prefixes.Measure(n.Life.Ctx) })
	if n.Core, err = core.New(o); err != nil {
		return err
	}
	n.recovery.Core, n.Succession = n.Core, failover.Succession{Runtime: n.Runtime(), Core: n.Core, Data: n.Data, Left: n.Left}
	if limit := time.Duration(n.Config.TLS.StaleTrust); limit > 0 {
		s := staleTrust{Runtime: n.Runtime(), Core: n.Core, Registry: n.Registry, limit: limit}
		n.background(s.confirm, s.cut)
	}
	return nil
}

// openAudit writes the member's identity file before it creates the audit log, so an audit log
// without that file means that the file was deleted.
func (n *Node) openAudit() (err error) {
	if err := n.KeepInfo(); err != nil {
		return fmt.Errorf("member identity file: %w", err)
	}
	if n.Record, err = n.OpenRecord(); err != nil {
		return fmt.Errorf("audit log: %w", err)
	}
	n.onClose(n.Record.Close)
	n.background(n.exportAudit)
	n.exports, err = n.newExports()
	return err
}

func (n *Node) openReplica(context.Context) error {
	a, errA := n.Env.RandomID()
	b, errB := n.Env.RandomID()
	err := errors.Join(errA, errB)
	if err != nil {
		return err
	}
	c, h := n.Config, n.Health
	h.Core, h.Data, h.Store, h.Authority, h.Backups, h.Record, h.Registry = n.Core, n.Data, n.Store, n.Authority, n.Backups, n.Record, n.Registry
	h.Repairer, h.ForeignPeers, h.TLS, h.Tracer, h.Succession, h.Exports, h.KMSKeys = n.Repairer, &n.ForeignPeers, n.TLS, n.Tracer, n.Succession, n.exports, n.kmsKeys
	n.peers.Cluster = n.ClusterID()
	o := replica.Options{
		Machine: n.Health.Machine(), Source: n.Core, Stamp: core.Stamp(n.Env.Now),
		Clock: clock{n.Env.Now}, Rand: mrand.NewPCG(a, b), Logger: n.Log,
		NextTick: n.Life.Grid.Next, Tick: time.Duration(c.Raft.Heartbeat), ElectionTicks: int(c.Raft.Election / c.Raft.Heartbeat),
		Dial: n.addresses.Dial, Anchored: n.addresses.Anchored, Listener: n.peers.Joint, Identify: n.peers.Identify, Permit: permitCall, OnForeignPeer: n.NoteForeignPeer,
		Repairs: true, StateCorrupt: n.Stateless, Compose: n.Core.Pins.Compose, OnSync: n.Health.ObserveSync,
		EarlyElections: n.Core.EarlyElections, OnLeader: n.Core.LeaderChanged,
	}
	if n.Tracer != nil {
		o.Observer = n.Tracer
	}
	if n.Replica, err = replica.New(n.Store, o); err != nil {
		return err
	}
	if n.Tracer != nil {
		n.Replica.Handle(tracing.Method, n.Tracer.Serve)
	}
	h.Attach(n.Replica)
	n.attachDiagnostics()
	n.listed.Replica, n.keys = n.Replica, memberkeys.Keys{Runtime: n.Runtime(), Core: n.Core, Data: n.Data, Store: n.Store, Replica: n.Replica, Authority: n.Authority}
	n.Core.Attach(n.Replica, n.Replica)
	n.background(n.Health.Run, h.LeftBehind.Run, func() { n.Health.Scrub(n.metrics) }, func() {
		n.Repairer.Run(n.Life.Ctx, repair.Member{Store: n.Store, Replica: n.Replica, Fail: n.Life.Fail})
	})
	return nil
}

var errPeerCertExpired = fault.New(fault.Unavailable, "the certificate of the calling member has expired").WithHint("the calling member renews its certificate automatically once the cluster has a leader; if the error persists, check for clock skew between the members")

// permitCall restricts a member with an expired certificate to the calls that it needs for renewal:
// finding its peers, getting a snapshot and a vote, and decrypting the issuer's key. A member with
// an expired certificate cannot forward client requests.
func permitCall(c net.Conn, method string) error {
	if method == health.MethodReport || method == memberkeys.MethodSecret || core.NeededForCatchUp(method) || !authn.Unrenewed(c) {
		return nil
	}
	return errPeerCertExpired
}

func (n *Node) logInsecureSettings(context.Context) error {
	LogInsecureSettings(n.Log, n.insecureSettings())
	return nil
}

// clock implements replica.Clock with the clock of an Env.
type clock struct{ now func() time.Time }

func (c clock) Now() time.Time { return c.now() }

func (c clock) After(d time.Duration) <-chan time.Time { return time.After(d) }
