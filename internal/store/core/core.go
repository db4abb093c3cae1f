package core

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
)

// Recorder writes the audit log. audit.Record implements it.
type Recorder interface {
	// Commit writes an event and waits until it is durable. If Commit fails, the administrative
	// operation is denied.
	Commit(e audit.Event) error
	// Note queues an event to be written soon. It does not wait for the disk.
	Note(e audit.Event)
	// Err returns the error that prevents writing to the audit log, or nil if the audit log is
	// writable.
	Err() error
}

// Limits bounds the resources that one member holds and the requests that it accepts. A zero field
// selects the default.
type Limits struct {
	RequestBytes int64 // maximum request size; default 1.5 MiB
	TxnOps       int   // maximum operations per transaction; default 128
	QueueBytes   int64 // maximum size of all pending proposals; default limits.Queue
	StreamBytes  int64 // maximum size of the events queued per watch stream; default 4 MiB
	CatalogBytes int64 // memory for answers from the Consul catalog; 0 means 512 MiB
	QuotaBytes   int64 // logical size of SpaceEtcd above which NOSPACE is raised; default 2 GiB; negative disables
	ReserveBytes int64 // free disk space below which NOSPACE is raised; default 128 MiB; negative disables
	MaxLearners  int   // maximum learners in the cluster; default 1; negative allows none
	Tokens       int   // maximum simple tokens on this member; default 100,000
	Waiters      int   // maximum blocked lookups on this member; default 100,000
}

// Quota returns QuotaBytes with the default applied.
func (l Limits) Quota() int64 { return l.withDefaults().QuotaBytes }

// Reserve returns ReserveBytes with the default applied.
func (l Limits) Reserve() int64 { return l.withDefaults().ReserveBytes }

func (l Limits) withDefaults() Limits {
	def := func(v *int64, d int64) {
		if *v == 0 {
			*v = d
		}
	}
	def(&l.RequestBytes, 1536<<10)
	def(&l.QueueBytes, limits.Queue(l.RequestBytes))
	def(&l.StreamBytes, 4<<20)
	def(&l.QuotaBytes, limits.DefaultQuota)
	def(&l.ReserveBytes, 128<<20)
	if l.TxnOps == 0 {
		l.TxnOps = 128
	}
	if l.MaxLearners == 0 { // a negative value allows no learners
		l.MaxLearners = state.DefaultMaxLearners
	}
	if l.Tokens == 0 {
		l.Tokens = 100_000
	}
	if l.Waiters == 0 {
		l.Waiters = 100_000
	}
	return l
}

// Options configures a Core. Machine, NewEngine, Member, Boot, Clock, Rand and Audit are required.
type Options struct {
	Machine *state.Machine
	// OpenState opens the state machine stored in e after a snapshot has been received. If
	// OpenState is nil, state.Open is used.
	OpenState func(e *storage.Engine) (*state.Machine, error)
	// NewEngine creates the engine for a received snapshot. The directory must not exist yet.
	NewEngine func(dir string) (*storage.Engine, error)

	Member uint64 // ID of this member
	Boot   uint64 // random ID, generated at each start
	Clock  Clock
	Rand   io.Reader // cryptographically secure source
	Logger *slog.Logger
	Audit  Recorder
	Limits Limits

	Election time.Duration // election timeout; default 1s
	// StaleTrust is how long after the last successful ConfirmTrust this member continues to serve
	// non-admin clients that authenticate with a certificate. Zero means no limit.
	StaleTrust time.Duration

	LevelDelay time.Duration // how long a downgrade remains possible after an upgrade; default defaultLevelDelay
	KnownLevel uint32        // highest feature level that this member publishes; default state.MaxLevel, lower in tests

	ClusterToken string // used to derive the IDs of new members
	// NoStrictReconfig allows membership changes that leave too few started or connected members.
	NoStrictReconfig bool
	// Autopilot, if not nil, makes package autopilot the membership policy. The value is the
	// initial configuration for a cluster that has none stored.
	Autopilot *autopilot.Config

	AuthToken  string                            // like etcd's --auth-token: "simple" (the default) or "jwt,sign-method=…,pub-key=…,priv-key=…,ttl=…"
	ReadFile   func(name string) ([]byte, error) // reads the key files specified in AuthToken; if nil, AuthToken must not specify key files
	TokenTTL   time.Duration                     // sliding TTL of simple tokens; default 300s
	BcryptCost int                               // default 10
	// DelayRefusals delays the responses to bad credentials and denied requests during a flood. The
	// delay uses real time instead of Clock.
	DelayRefusals bool

	ProgressInterval   time.Duration // interval between watch progress notifications; default 10m
	CheckpointInterval time.Duration // interval between lease checkpoints; 0 disables them
	CorruptInterval    time.Duration // interval between the leader's hash comparisons; 0 disables them
	Compaction         AutoCompaction
	ClearQuotaAlarm    bool          // clear the quota's NOSPACE alarm when there is room, which etcd does not
	SweepRows          int           // compacted rows per sweep step; 0 adapts to the write rate, or means 1000 if SweepPause is set
	SweepPause         time.Duration // pause between sweep steps; if 0, the sweep pauses only briefly under write load
	// DiskSize, if set, returns the size of the disk that holds the data directory, or 0 if unknown.
	DiskSize func() int64
	// FreeDisk returns the number of free bytes on the disk that holds the data directory. If
	// FreeDisk is nil, no alarm is raised for a full disk.
	FreeDisk      func() (int64, error)
	AuditPrefixes [][]byte // reads and writes of etcd and Consul KV keys with these prefixes are audited

	// Tracer, if not nil, receives the events of traced requests.
	Tracer Tracer

	// OnRevoked is called with newly revoked certificates. A nil argument means that the state
	// machine was replaced and every certificate must be rechecked. OnRevoked runs on the applier
	// and must not block.
	OnRevoked func(certs []policy.Certificate)
	// OnMembers is called when the member list changes. It runs on the applier and must not block.
	OnMembers func(members []state.Member)

	// Caller returns the caller of a request, for the queues of expensive work and of writes. If it
	// is nil or returns no connection, reads never wait, and writes are queued by the address from
	// WithRemote.
	Caller func(context.Context) turns.Caller
}

// AutoCompaction configures automatic compaction as in etcd. A nonzero Revisions specifies the
// number of revisions to retain. If Revisions is 0, revisions newer than Period are retained.
type AutoCompaction struct {
	Period    time.Duration
	Revisions int64
	// OnDemand compacts the oldest history when a write would exceed a quota; see room.go.
	OnDemand bool
}

// Core is the single entry point to the replicated state machine. Its own methods cover key-value
// operations, status and lifecycle. All other operations belong to its parts, which are the
// exported fields: for example, callers grant a lease with c.Leases.LeaseGrant. See the package
// comment.
//
// The methods of Core and its parts are safe for concurrent use unless documented otherwise.
type Core struct {
	*base

	Leases     *Leases
	Sessions   *Sessions
	Users      *Users
	Logins     *Logins
	Access     *Access
	Membership *Membership
	AgentTLS   *AgentTLS
	Levels     *Levels
	Lookups    *Lookups
	Alarms     *Alarms
	Janitor    *Janitor
	Checksums  *Checksums
	Encryption *Encryption
	Copies     *Copies
	Holders    *Holders
	Pins       *Pins
	Prefixes   *Prefixes

	Measurements *Measurements

	compactors []compactor
	progress   progress
	pacer      *pacer
	hubs       *hubs
	opt        Options
}

// Counters holds the metrics of a Core. Watchers, Waiters and Pending are gauges; all
// other fields only increase.
type Counters struct {
	Watchers        int64 // open watches
	Waiters         int64 // blocked lookups
	Refusals        int64
	TooManyRequests int64
	Pending         int64 // client requests waiting to be applied
	FailedProposals int64 // client proposals that were not answered or timed out
	SlowReads       int64 // linearizable read rounds that failed or took more than half a second
	FailedReads     int64 // linearizable read rounds that failed
}

// Counters returns the current metrics.
func (c *Core) Counters() Counters {
	n := Counters{
		Refusals: c.stats.refusals.Load(), TooManyRequests: c.stats.tooMany.Load(),
		Pending: c.stats.pending.Load(), FailedProposals: c.stats.failed.Load(),
		SlowReads: c.stats.slowReads.Load(), FailedReads: c.stats.failedReads.Load(),
	}
	for _, space := range mvcc.Spaces() {
		h := c.hubs[space].Counters()
		n.Watchers += h.Watches
		n.Waiters += h.Subscriptions
	}
	return n
}

// New creates a Core for an open state machine. The Core serves no requests until Attach is called.
func New(o Options) (*Core, error) {
	switch {
	case o.Machine == nil, o.Clock == nil, o.Rand == nil, o.Audit == nil, o.Member == 0:
		return nil, errors.New("core: Machine, Clock, Rand, Audit and Member are required")
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.Election == 0 {
		o.Election = time.Second
	}
	if o.LevelDelay == 0 {
		o.LevelDelay = defaultLevelDelay
	}
	if o.KnownLevel == 0 {
		o.KnownLevel = state.MaxLevel
	}
	if o.TokenTTL == 0 {
		o.TokenTTL = 300 * time.Second
	}
	if o.ProgressInterval == 0 {
		o.ProgressInterval = 10 * time.Minute
	}
	env := &common{
		clock: o.Clock, random: &random{log: o.Logger, from: o.Rand}, log: o.Logger, limits: o.Limits.withDefaults(),
		member: o.Member, system: policy.NewSystem("holdfast"), timeout: 5*time.Second + 2*o.Election, election: o.Election, began: o.Clock(), tracer: o.Tracer,
	}
	c := &Core{base: newBase(env, &o), opt: o}
	if c.opt.OpenState == nil {
		c.opt.OpenState = func(e *storage.Engine) (*state.Machine, error) { return state.Open(e, state.Options{}) }
	}
	c.Leases = newLeases(c.base, o.CheckpointInterval)
	c.Sessions = newSessions(c.base)
	c.Holders = &Holders{base: c.base, lease: c.Leases.row, session: c.Sessions.row}
	passwords, err := newPasswords(o.BcryptCost)
	if err != nil {
		return nil, err
	}
	c.Users = &Users{base: c.base, passwords: passwords}
	if c.Logins, err = newLogins(c.base, passwords, &o); err != nil {
		return nil, err
	}
	c.Membership = &Membership{base: c.base, changeSem: make(chan struct{}, 1), clusterToken: o.ClusterToken, strict: !o.NoStrictReconfig, pilot: newPilot(o.Autopilot)}
	c.AgentTLS = &AgentTLS{c.base}
	c.Levels = &Levels{base: c.base, absent: c.Membership.Disconnected, highest: o.KnownLevel, delay: o.LevelDelay}
	c.hubs = newHubs(c.Logins, o.Machine, watch.Options{
		StreamBytes: c.limits.StreamBytes, ProgressInterval: o.ProgressInterval, Clock: c.clock, Random: c.random.number, Logger: c.log,
	})
	c.Lookups = newLookups(c.base, c.hubs)
	c.Access = &Access{base: c.base, lookups: c.Lookups, changed: make(chan struct{})}
	c.Alarms = &Alarms{base: c.base, freeDisk: o.FreeDisk, diskSize: o.DiskSize, absent: c.Membership.Disconnected}
	c.Checksums = &Checksums{base: c.base, interval: o.CorruptInterval}
	c.Janitor = newJanitor(c.base, &o, c.Checksums.compareIfDue, c.Alarms.short.Load)
	c.compactors = newCompactors(c.base, o.Compaction)
	c.progress = progress{base: c.base}
	c.pacer = &pacer{base: c.base, paced: []pacedClock{&c.Leases.lessor, &c.Sessions.expiry}}
	c.Encryption = &Encryption{c.base}
	c.Copies = &Copies{base: c.base, slots: make(chan struct{}, maxStoreCopies)}
	c.Measurements = &Measurements{base: c.base, queue: turns.NewQueue(1, nil)}
	c.Pins = &Pins{base: c.base}
	c.Prefixes = &Prefixes{c.base, o.Compaction}
	c.meters.wake, c.meters.progress = make(chan struct{}, 1), make(chan struct{})
	// The engine has reported a corrupt block, so the member either stops or installs another state,
	// whose quotas it then loads.
	if err := c.meters.load(o.Machine, nil); err != nil && !errors.Is(err, storage.ErrCorrupt) {
		return nil, err
	}
	return c, nil
}

// Attach connects the Core to its Raft log and peers. It must be called exactly once, before any
// other method and before the log starts running.
func (c *Core) Attach(log Log, peers Peers) {
	c.replog, c.peers = log, peers
	c.trust.stored = c.observe(c.clock()).Committed
	peers.Handle(methodLease, c.Leases.serveLease)
	peers.Handle(methodSession, c.Sessions.serveSession)
	peers.Handle(methodSessionSecret, c.Sessions.serveSession)
	peers.Handle(methodLeaseRenewals, c.serveBatch(c.confirm, c.Leases.renewInBatch))
	peers.Handle(methodLeaseReads, c.serveBatch(c.Leases.prepareReads, c.Leases.readInBatch))
	peers.Handle(methodLeaseGranted, c.Leases.serveGranted)
	peers.Handle(methodSessionRenewals, c.serveBatch(c.confirm, c.Sessions.renewInBatch))
	peers.Handle(methodToken, c.Logins.serveToken)
	peers.Handle(methodPromote, c.Membership.servePromote)
	peers.Handle(methodRemove, c.Membership.serveRemove)
	peers.Handle(methodSurvey, c.Membership.serveSurvey)
	peers.Handle(methodApplied, c.pacer.serveApplied)
	peers.Handle(methodHash, c.Checksums.serveHash)
	peers.Handle(methodPin, c.Pins.servePin)
	peers.Handle(methodPage, c.Pins.servePage)
}

// NeededForCatchUp reports whether a member may need to call the given peer method while it catches
// up, before it can write anything.
func NeededForCatchUp(method string) bool {
	return method == methodPromote || method == methodPin || method == methodPage
}

// Close rejects new calls and fails pending calls with ErrStopped. The state machine stays open for
// the Raft log until Release.
func (c *Core) Close() {
	if c.stopped.Swap(true) {
		return
	}
	c.proposals.stop(ErrStopped)
	c.readRounds.stop()
	c.confirmations.stop()
	c.Lookups.recheck()
	for _, space := range mvcc.Spaces() {
		c.hubs[space].Close()
	}
}

// Release waits for all readers of the state machine to finish and returns the state machine. The
// caller must close the state machine's engine. The Raft log must be stopped and Close must be
// called before Release.
func (c *Core) Release() *state.Machine {
	c.Pins.expire(time.Time{})
	g := c.current.Load()
	g.retire()
	<-g.drained
	return g.machine
}

// Publish proposes this member's name, client URLs and highest supported feature level, and waits
// until they are applied.
func (c *Core) Publish(ctx context.Context, name string, clientURLs []string) error {
	if err := c.Levels.prepare(ctx); err != nil {
		return err
	}
	_, err := c.propose(ctx, c.system, &state.MemberPublish{
		ID: c.member, Name: name, ClientURLs: slices.Clone(clientURLs), FeatureLevel: c.Levels.highest,
	})
	if err == nil {
		c.Alarms.inherit()
	}
	return err
}

// Header returns the cluster ID, this member's ID, the term, and the local revision of a space.
func (c *Core) Header(space mvcc.SpaceID) Header {
	g := c.acquire()
	defer g.release()
	return Header{Cluster: g.machine.ClusterID(), Member: c.member, Term: c.lastStatus.Load().Term, Revision: g.machine.Space(space).Revision()}
}
