package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	mrand "math/rand/v2"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/etcd/etcdapi"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/auditexport"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/discovery"
	"holdfast.dev/holdfast/internal/server/peerapi"
	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// system is the principal for operations that the member initiates itself.
var system = policy.NewSystem("holdfast")

// Node is a running member and holds its components. Each component receives its dependencies from
// the step that creates it.
type Node struct {
	config         *config.Config
	env            Env
	log            *slog.Logger
	life           *lifetime
	agentResources *AgentResources // resources of the Consul agent that runs this member, or nil

	// Created by newNode.
	access       *access        // certificate checks against the state
	corruptFiles *corruptFiles  // corrupt files in the data directory
	keeper       *repair.Keeper // repairs a corrupt state
	contacts     *contacts      // information received from other members
	answers      *budget.Budget // memory limit for large responses, shared by all APIs

	// Opened during startup, in this order.
	encryption         *encryption
	data               *datadir.Dir
	ids                identities
	disk               *disk          // the Raft log and state in data
	etcd               *etcdDir       // only under `holdfast etcd`
	pki                *pki           // only under `holdfast server`
	secret             *clusterSecret // only under `holdfast server`
	stateless          bool           // the state could not be opened at startup
	record             *audit.Record
	exports            *auditexport.Exporter // exports the audit log
	refusals           *refusals             // writes rejected handshakes to the audit log
	refusedBeforeStart uint64                // commands rejected because of a bug before this start
	core               *core.Core
	addresses          *addresses // addresses of all members
	authority          *authority.Authority
	acme               *acme.Server // only under `holdfast server`
	backups            *backup.Service
	admin              *adminapi.API
	peers              *peerSide
	metrics            *memberMetrics
	tracer             *tracing.Tracer // nil if tracing is disabled
	replica            *replica.Replica
	self               *self       // builds this member's report
	reports            *reports    // exchanges reports with the other members
	overview           *overview   // serves status requests
	connected          connections // addresses of all members
	needs              needCounts
	repairs            *repairs
	renewal            *renewal            // renews certificates; only under `holdfast server`
	gossipKeys         *gossipkeys.Service // used only under `holdfast server`
	discoveryServer    atomic.Pointer[discovery.Server]
	api                *etcdapi.API
	clients            *clientSide
	sealSocket         *SealSocket          // only under `holdfast etcd`
	agentMetrics       *prometheus.Registry // only in a Consul agent, which serves these metrics

	done  chan struct{}
	fault error // why the member stopped; valid once done is closed
}

// ErrRemoved is returned by Wait if the cluster has removed this member.
var ErrRemoved = replica.ErrRemoved

// Start opens a member and runs it. Start returns once the member's listeners are open. The Ready
// channel is closed when the member is ready to serve. Canceling ctx affects only the startup.
func Start(ctx context.Context, c *config.Config, env Env) (*Node, error) {
	deriveServer(c)
	return start(ctx, newNode(ctx, c, env, authn.NewRegistry()))
}

// newNode returns a member that is not open yet.
func newNode(ctx context.Context, c *config.Config, env Env, r *authn.Registry) *Node {
	return &Node{
		config: c, env: env, log: env.Log, life: newLifetime(ctx, env.Log),
		corruptFiles: newCorruptFiles(env.FS), keeper: repair.NewKeeper(), access: &access{env: env, registry: r}, encryption: &encryption{},
		contacts: &contacts{by: map[uint64]contact{}}, answers: budget.New(budget.Options{}), done: make(chan struct{}),
	}
}

func start(ctx context.Context, n *Node) (*Node, error) {
	if err := n.openOrEnd(ctx); err != nil {
		if errors.Is(err, errStuck) {
			return nil, Advise(err)
		}
		n.life.cancel(err)
		return nil, errors.Join(Advise(adviseOverlaid(n.data, err)), n.closeParts())
	}
	if n.agentResources == nil {
		LogInsecureSettings(n.log, n.insecureSettings())
	}
	n.run()
	return n, nil
}

// errStuck means that opening the member hung after a fatal error, so nothing can be closed.
var errStuck = errors.New("timed out opening the data directory after a fatal error")

// openOrEnd calls open. The storage engine can hang after some errors, such as a full disk while it
// writes its manifest. In that case openOrEnd returns errStuck so that the process can exit.
func (n *Node) openOrEnd(ctx context.Context) error {
	opened := make(chan error, 1)
	go func() { opened <- n.open(ctx) }()
	select {
	case err := <-opened:
		return err
	case <-n.life.ctx.Done():
	}
	select {
	case err := <-opened:
		return cmp.Or(err, context.Cause(n.life.ctx))
	case <-time.After(faultCloseTimeout):
		return fmt.Errorf("%w: %w", errStuck, context.Cause(n.life.ctx))
	}
}

// Advise adds a hint to errors about ports that are in use, and to errors about corrupt data that
// do not have a hint yet.
func Advise(err error) error {
	if err != nil && strings.Contains(err.Error(), syscall.EADDRINUSE.Error()) { // memberlist does not wrap the error
		return fault.Advise(err, fault.New(fault.Unavailable, "address in use").WithHint("another process is using that port, possibly a member or agent that is already running. Find it with `ss -lntup`. "+
			"Stop that process, or choose different addresses or ports"))
	}
	if f := fault.From(err); err != nil && f.Kind == fault.Corrupt && f.Hint == "" {
		if errors.Is(err, seal.ErrRolledBack) {
			return fault.Advise(err, f.WithHint("KEYRING is older than the other files, so newer data cannot be decrypted: restore the latest copy of KEYRING"))
		}
		return fault.Advise(err, f.WithHint("the named file is corrupt or was replaced, so its data is not served. If the cluster has other members, remove this member, "+
			"move the data directory away and join as a new member. Otherwise restore a backup with `holdfast restore`"))
	}
	return err
}

// open runs the startup steps in order. If a step fails, closeParts closes everything that was
// opened.
func (n *Node) open(ctx context.Context) error {
	if n.agentResources != nil {
		return inOrder(ctx, n.setAsideRemovedMember, n.openStore, n.openCore, n.forceNewCluster, n.refuseRemoved, n.openBackups, n.bindPeers, n.openReplica, n.registerAgentMetrics)
	}
	var err error
	if n.encryption, err = openEncryption(n.config.Seal, n.log); err != nil { // first, so that an invalid file leaves no new directory behind
		return err
	}
	if n.data, err = datadir.Await(ctx, n.log, func() (*datadir.Dir, error) { return datadir.Open(n.config, n.env.Starting(ctx).DataDir()) }); err != nil {
		return err
	}
	return inOrder(ctx,
		n.openIdentities,  // etcd's certificate files and auto-tls
		n.openStore,       // the Raft log; the first start creates or joins a cluster here
		n.openPKI,         // `holdfast server`: this member's own certificates
		n.openTraces,      // the exporter, if there is one
		n.openCore,        // audit log, state, core
		n.forceNewCluster, // --force-new-cluster
		n.openAuthority,
		n.refuseCopy, // reject a copy of a running member
		n.bindPeers,
		n.openReplica,
		n.bindClients,
		n.bindSealSocket,
	)
}

// inOrder runs steps until one fails.
func inOrder(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (n *Node) openIdentities(context.Context) (err error) {
	if n.config.Mode == config.ModeEtcd {
		n.ids, err = openIdentities(n.config, n.data, n.access.authnEnv())
	}
	return err
}

// openStore opens the log of an existing member, or creates a new member.
func (n *Node) openStore(ctx context.Context) (err error) {
	n.disk = &disk{config: n.config, env: n.env, data: n.data, fail: n.life.fail, onCorrupt: n.keeper.Report}
	if n.disk.force, err = n.disk.forceRequested(); err != nil {
		return err
	}
	if n.agentResources != nil {
		return n.disk.open(ctx, func(context.Context) (*bootstrap.Member, error) { return n.agentResources.New.bootstrap(), nil })
	}
	creator := &bootstrap.Creator{Config: n.config, Data: n.data, Env: n.access.authnEnv(), Peers: n.dialer()}
	create := func(ctx context.Context) (*bootstrap.Member, error) {
		if n.config.Joins() {
			if err := n.tryPorts(ctx); err != nil {
				return nil, err
			}
		} else if n.config.Mode == config.ModeServer {
			if err := n.data.RefuseReserved("run the interrupted command again, or join a cluster: run `holdfast token create` on one of its members, " +
				"then `holdfast server --join-file TOKEN` on this host (with the package, add --service --replace)"); err != nil {
				return nil, err
			}
		}
		return creator.Member(ctx)
	}
	if n.config.Mode != config.ModeEtcd {
		return n.disk.open(ctx, create)
	}
	binder := listeners.Binder{Registry: n.access.registry, Log: n.log, Now: n.env.Now, Sockets: listenConfig(n.config)} // there is no audit log yet
	n.etcd = &etcdDir{disk: n.disk, creator: creator, binder: binder, peerTLS: n.ids.peer, life: n.life}
	if n.disk.force != n.config.Bootstrap.ForceNewCluster { // an import of etcd's data must ignore the flag too
		creator.Config = new(*n.config)
		creator.Config.Bootstrap.ForceNewCluster = false
	}
	if err = n.etcd.open(ctx, create); errors.Is(err, errOthersAnswer) {
		return n.disk.disarmForce(err)
	}
	return err
}

// tryPorts returns an error if the member's ports cannot be opened. A new member must check its
// ports before joining. Otherwise, the join token would be consumed, and the cluster would be left
// with a member that never starts.
func (n *Node) tryPorts(ctx context.Context) error {
	l := n.config.Listen
	for _, urls := range []config.URLs{l.Peer, l.Client, l.HTTP, l.Metrics, l.Public, l.PKI} {
		sockets, err := authn.PlanSockets(urls.Strings())
		if err != nil {
			return err
		}
		for _, s := range sockets {
			if s.Network == "unix" {
				continue // listening would replace the socket file
			}
			opened, err := s.Listen(ctx, listenConfig(n.config))
			if err != nil {
				return err
			}
			if err := opened.Close(); err != nil {
				return err
			}
		}
	}
	return nil
}

// dialer returns the dialer for connections to other members.
func (n *Node) dialer() peerapi.Dialer {
	d := peerapi.NewDialer(n.config, n.access.registry, n.ids.peer)
	if n.agentResources != nil {
		d.Enrolled = n.agentResources.Enrolled
	}
	return d
}

func (n *Node) openPKI(context.Context) (err error) {
	if n.config.Mode != config.ModeServer {
		return nil
	}
	if n.pki, err = openPKI(n.config, n.disk, n.access.authnEnv()); err != nil {
		return err
	}
	n.ids = n.pki.ids
	n.secret = &clusterSecret{keys: n.pki.secret, data: n.data, member: n.disk.store.Member(), env: n.env, life: n.life}
	return n.encryption.loadKept(n.data)
}

// openCore opens the state and the audit log, and creates core on top of them. openCore writes
// memberInfo before creating the audit log, so an audit log without memberInfo means that
// memberInfo was deleted.
func (n *Node) openCore(context.Context) error {
	var o state.Options
	if n.pki != nil {
		o.Unseal = n.secret.unseal // decrypts the rows that hold encryption configurations
	}
	machine, stateless, err := n.keeper.Open(n.disk.start(o))
	if err != nil {
		return err
	}
	n.stateless = stateless
	if err := n.openCoreWith(machine, o); err != nil {
		return errors.Join(err, machine.Close(), machine.Engine().Close())
	}
	return nil
}

func (n *Node) openCoreWith(machine *state.Machine, so state.Options) error {
	if err := n.disk.keepInfo(); err != nil {
		return fmt.Errorf("member identity file: %w", err)
	}
	var err error
	if n.record, err = n.disk.openRecord(); err != nil {
		return fmt.Errorf("audit log: %w", err)
	}
	if n.exports, err = n.newExports(); err != nil {
		return err
	}
	n.refusedBeforeStart = machine.Refusals().Count
	n.refusals = &refusals{note: n.record.Note}
	o, err := n.coreOptions(machine, so)
	if err != nil {
		return err
	}
	if n.core, err = core.New(o); err != nil {
		return err
	}
	n.access.core = n.core
	n.addresses = &addresses{config: n.config, disk: n.disk, core: n.core, peers: n.dialer(), contacts: n.contacts, life: n.life}
	return nil
}

// forceNewCluster makes this member the only member of its cluster if --force-new-cluster is set.
func (n *Node) forceNewCluster(ctx context.Context) error {
	s := &forcedStart{disk: n.disk, core: n.core, peers: n.dialer()}
	if n.pki != nil {
		s.encryption = n.encryption
	}
	if n.agentResources != nil {
		s.recover = n.agentResources.Recover
	}
	return s.run(ctx, n.disk.force)
}

func (n *Node) refuseCopy(ctx context.Context) error { return n.addresses.checkOldAddresses(ctx) }

// binder returns the Binder that opens the member's sockets.
func (n *Node) binder() listeners.Binder {
	return listeners.Binder{Registry: n.access.registry, Log: n.log, Now: n.env.Now, Refused: n.refusals.add, Sockets: listenConfig(n.config)}
}

func (n *Node) bindPeers(ctx context.Context) error {
	n.peers = &peerSide{cluster: n.disk.store.Cluster(), secured: n.config.Mode == config.ModeServer, life: n.life}
	if n.agentResources != nil {
		n.peers.joint = listeners.Join([]net.Listener{n.agentResources.Listener})
		return nil
	}
	return n.peers.bind(ctx, n.binder(), n.config, n.ids.peer)
}

func (n *Node) openReplica(context.Context) error {
	a, err := bootstrap.RandomID(n.env.Rand)
	if err != nil {
		return err
	}
	b, err := bootstrap.RandomID(n.env.Rand)
	if err != nil {
		return err
	}
	c := n.config
	n.metrics = newMemberMetrics()
	o := replica.Options{
		Machine: timedMachine{n.core, c.Checks.WarnApply, n.log, n.metrics, n.tracer}, Source: n.core, Stamp: core.Stamp(n.env.Now),
		Clock: clock{n.env.Now}, Rand: mrand.NewPCG(a, b), Logger: n.log,
		NextTick: n.life.grid.Next, Tick: c.Raft.Heartbeat, ElectionTicks: int(c.Raft.Election / c.Raft.Heartbeat),
		Dial: n.addresses.dial, Listener: n.peers.joint, Identify: n.peers.identify, Permit: permitCall,
		Repairs: true, StateCorrupt: n.stateless, Compose: n.core.Pins.Compose,
		OnSync: func(took time.Duration) { n.metrics.logSync.Observe(took.Seconds()) },
	}
	if n.tracer != nil {
		o.Observer = n.tracer
	}
	if n.replica, err = replica.New(n.disk.store, o); err != nil {
		return err
	}
	if n.tracer != nil {
		n.replica.Handle(tracing.Method, n.tracer.Serve)
	}
	n.self = &self{
		config: c, env: n.env, disk: n.disk, corruptFiles: n.corruptFiles, replica: n.replica, ids: n.ids, contacts: n.contacts, backups: n.backups,
		record: n.record, exports: n.exports, etcd: n.etcd, kmsKeys: n.newKMSKeys(),
	}
	n.reports = &reports{
		contacts: n.contacts, addresses: n.addresses, self: n.self, replica: n.replica,
		roundTrips: n.metrics.roundTrips, life: n.life, returned: make(chan struct{}, 1),
	}
	n.overview = &overview{
		self: n.self, core: n.core, registry: n.access.registry, reports: n.reports, authority: n.authority, gossipKeys: n.gossipKeys,
		encryption: c.Seal.EncryptionConfig, insecureSettings: n.insecureSettings, refusedBeforeStart: n.refusedBeforeStart,
	}
	n.replica.Handle(methodReport, n.reports.serve)
	n.connected = connections{member: n.disk.store.Member(), registry: n.access.registry, core: n.core, replica: n.replica}
	n.replica.Handle(methodConnections, n.connected.serve)
	n.core.Attach(n.replica, n.replica)
	if n.secret != nil {
		n.replica.Handle(methodSecret, n.secret.serve)
		n.replica.Handle(methodSeal, n.memberKeys().serve) // only members that authenticate each other may change keys
		n.secret.replica.Store(n.replica)
	}
	n.repairs = &repairs{disk: n.disk, corruptFiles: n.corruptFiles, keeper: n.keeper, replica: n.replica, life: n.life}
	if n.pki != nil {
		n.renewal = &renewal{
			config: c, env: n.env, data: n.data, member: n.disk.store.Member(), left: n.disk.left(), pki: n.pki,
			core: n.core, authority: n.authority, acme: n.acme, replica: n.replica, life: n.life,
		}
		n.self.renewal = n.renewal
	}
	return nil
}

// Ready returns a channel that is closed when the member has joined its cluster and is serving.
func (n *Node) Ready() <-chan struct{} { return n.life.ready }

// Done returns a channel that is closed when the member has stopped. Wait returns the reason.
func (n *Node) Done() <-chan struct{} { return n.done }

// Ending returns a channel that is closed when the member begins to stop for any reason. Done
// follows, unless the shutdown hangs on a failing disk.
func (n *Node) Ending() <-chan struct{} { return n.life.ctx.Done() }

// Wait blocks until the member has stopped. Wait returns nil after Stop, and otherwise ErrRemoved
// or the error that stopped the member.
func (n *Node) Wait() error {
	<-n.done
	return n.fault
}

// Status returns the member's status. Status requires the same permission as etcd's Status RPC.
func (n *Node) Status(ctx context.Context, who policy.Principal) (*Status, error) {
	return n.overview.status(ctx, who)
}

// Address returns the addresses that the member's client listeners are bound to.
// Only the scorecard tests call it.
func (n *Node) Address() []string { return n.clients.addresses() }
