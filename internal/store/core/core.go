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
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/store/watch"
)

// Recorder is the audit record. audit.Record implements it.
type Recorder interface {
	// Commit writes an event and returns when it is durable. If it fails, the administrative operation is denied.
	Commit(e audit.Event) error
	// Note queues an event to be written soon. It does not wait for the disk.
	Note(e audit.Event)
	// Err returns nil if the record can be written, and otherwise the reason.
	Err() error
}

// Limits bound the size and number of things that one member holds and accepts. Zero fields mean the defaults.
type Limits struct {
	RequestBytes int64 // largest request; 1.5 MiB
	TxnOps       int   // operations in one transaction; 128
	QueueBytes   int64 // requests that wait for the log; limits.Queue
	StreamBytes  int64 // events queued for one watch stream; 4 MiB
	QuotaBytes   int64 // logical size of SpaceEtcd above which NOSPACE is raised; 2 GiB; negative: none
	ReserveBytes int64 // free disk below which NOSPACE is raised; 128 MiB; negative: none
	MaxLearners  int   // learners of the cluster; 1; negative: none
	Tokens       int   // valid simple tokens on this member; 100,000
	Waiters      int   // lookups on this member that wait for a change; 100,000
}

// Quota returns the QuotaBytes that are in force.
func (l Limits) Quota() int64 { return l.withDefaults().QuotaBytes }

// Reserve returns the ReserveBytes that are in force.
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
	if l.MaxLearners == 0 { // negative: none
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

// Options are what a core needs. Machine, NewEngine, Member, Boot, Clock, Rand and Audit are required.
type Options struct {
	Machine *state.Machine
	// OpenState opens the machine whose rows are in e; used when a snapshot is received. Nil: state.Open.
	OpenState func(e *storage.Engine) (*state.Machine, error)
	// NewEngine creates an engine in a directory that does not exist yet; used to receive a snapshot.
	NewEngine func(dir string) (*storage.Engine, error)

	Member uint64 // this member
	Boot   uint64 // random, new at each start
	Clock  Clock
	Rand   io.Reader // cryptographic
	Logger *slog.Logger
	Audit  Recorder
	Limits Limits

	Election time.Duration // election timeout; 1 s
	// StaleTrust is how long after ConfirmTrust holders of certificates other than admins are answered; 0: always.
	StaleTrust time.Duration

	LevelDelay time.Duration // how long after an upgrade the earlier version can be installed again; defaultLevelDelay
	KnownLevel uint32        // the highest feature level that this member publishes; state.MaxLevel. Tests lower it

	ClusterToken string // part of the ids of new members
	// NoStrictReconfig allows membership changes that leave too few started or connected members.
	NoStrictReconfig bool
	// Autopilot, if not nil, makes package autopilot the membership policy. It is the configuration of a cluster that has none yet.
	Autopilot *autopilot.Config

	AuthToken  string                            // "simple" (also if empty) or "jwt,sign-method=…,pub-key=…,priv-key=…,ttl=…" as etcd's --auth-token
	ReadFile   func(name string) ([]byte, error) // reads the key files in AuthToken; nil: AuthToken may have none
	TokenTTL   time.Duration                     // of simple tokens, sliding; 300 s
	BcryptCost int                               // 10

	ProgressInterval   time.Duration // between progress notifications; 10 min
	CheckpointInterval time.Duration // between checkpoints of long leases; 0: none
	CorruptInterval    time.Duration // between comparisons of hashes by the leader; 0: none
	Compaction         AutoCompaction
	SweepRows          int           // compacted rows that one step of a sweep looks at; 0: by what others write, with SweepPause 1000
	SweepPause         time.Duration // between two steps; 0: only a short rest while others write
	// FreeDisk returns the free bytes on the disk of the data directory. If it is nil, no alarm is raised for a full disk.
	FreeDisk      func() (int64, error)
	AuditPrefixes [][]byte // reads and writes of keys of SpaceEtcd with these prefixes are audited

	// Tracer, if not nil, is told what becomes of traced requests.
	Tracer Tracer

	// OnRevoked is called with certificates that were revoked. It is called with nil when the machine was replaced: then every
	// certificate has to be checked. It runs on the applier and must not block.
	OnRevoked func(certs []policy.Certificate)
	// OnMembers is called when a member has changed. It runs on the applier and must not block.
	OnMembers func(members []state.Member)
}

// AutoCompaction configures compaction as in etcd: by age, which keeps revisions younger than Period, or, if Revisions is not 0, by
// number, which keeps that many.
type AutoCompaction struct {
	Period    time.Duration
	Revisions int64
}

// Core is the only way in. Its methods may be called from any goroutine unless they say otherwise. What is embedded in it are its parts: see
// the package comment.
type Core struct {
	*base

	Leases     *Leases
	Sessions   *Sessions
	Users      *Users
	Logins     *Logins
	Membership *Membership
	Levels     *Levels
	Lookups    *Lookups
	Alarms     *Alarms
	Janitor    *Janitor
	Checksums  *Checksums
	Encryption *Encryption
	Copies     *Copies
	Pins       *Pins

	compactors []compactor
	progress   progress
	hubs       *hubs
	opt        Options
}

// Counters are the numbers of a core for metrics. All except Watchers, Waiters and Pending only grow.
type Counters struct {
	Watchers        int64 // open now
	Waiters         int64 // lookups that wait for a change now
	Refusals        int64
	TooManyRequests int64
	Pending         int64 // requests of clients that wait for the log now
	FailedProposals int64 // requests of clients that the log did not answer, or not in time
	SlowReads       int64 // rounds of linearizable reads that took longer than half a second, or failed
	FailedReads     int64 // of them, those that failed
}

// Counters returns the core's numbers.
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

// New creates a core for an open machine. It serves nothing until Attach is called.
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
	passwords, err := newPasswords(o.BcryptCost)
	if err != nil {
		return nil, err
	}
	c.Users = &Users{base: c.base, passwords: passwords}
	if c.Logins, err = newLogins(c.base, passwords, &o); err != nil {
		return nil, err
	}
	c.Membership = &Membership{base: c.base, turn: make(chan struct{}, 1), clusterToken: o.ClusterToken, strict: !o.NoStrictReconfig, pilot: newPilot(o.Autopilot)}
	c.Levels = &Levels{base: c.base, highest: o.KnownLevel, delay: o.LevelDelay}
	c.hubs = newHubs(c.Logins, o.Machine, watch.Options{
		StreamBytes: c.limits.StreamBytes, ProgressInterval: o.ProgressInterval, Clock: c.clock, Random: c.random.number, Logger: c.log,
	})
	c.Lookups = newLookups(c.base, c.hubs)
	c.Alarms = &Alarms{base: c.base, freeDisk: o.FreeDisk}
	c.Checksums = &Checksums{base: c.base, interval: o.CorruptInterval}
	c.Janitor = newJanitor(c.base, &o, c.Checksums.compareInTime)
	c.compactors = newCompactors(c.base, o.Compaction)
	c.progress = progress{base: c.base}
	c.Encryption = &Encryption{c.base}
	c.Copies = &Copies{base: c.base, places: make(chan struct{}, maxStoreCopies)}
	c.Pins = &Pins{base: c.base}
	return c, nil
}

// Attach sets the core's log. It must be called once, before any other method and before the log runs.
func (c *Core) Attach(log Log, peers Peers) {
	c.replog, c.peers = log, peers
	c.observe(c.clock())
	peers.Handle(methodLease, c.Leases.serveLease)
	peers.Handle(methodSession, c.Sessions.serveSession)
	peers.Handle(methodToken, c.Logins.serveToken)
	peers.Handle(methodPromote, c.Membership.servePromote)
	peers.Handle(methodRemove, c.Membership.serveRemove)
	peers.Handle(methodSurvey, c.Membership.serveSurvey)
	peers.Handle(methodHash, c.Checksums.serveHash)
	peers.Handle(methodPin, c.Pins.servePin)
	peers.Handle(methodPage, c.Pins.servePage)
}

// CatchesUp reports whether a member may need that call of another one before it can write anything.
func CatchesUp(method string) bool {
	return method == methodPromote || method == methodPin || method == methodPage
}

// Close refuses new calls and ends the waiting ones with ErrStopped. The machine stays open for the log until Release.
func (c *Core) Close() {
	if c.stopped.Swap(true) {
		return
	}
	c.proposals.stop(ErrStopped)
	c.readRounds.stop()
	c.Lookups.recheck()
	for _, space := range mvcc.Spaces() {
		c.hubs[space].Close()
	}
}

// Release waits until no call reads the machine any more, and returns it. The caller closes its engine. Before Release, the log must
// have stopped and Close must have been called.
func (c *Core) Release() *state.Machine {
	c.Pins.expire(time.Time{})
	g := c.current.Load()
	g.retire()
	<-g.drained
	return g.machine
}

// Publish writes this member's name, its client URLs and the highest feature level that it knows to the log. It returns when they are
// applied.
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

// Header returns the ids of the cluster and of this member, the term, and the revision of a space on this member.
func (c *Core) Header(space mvcc.SpaceID) Header {
	g := c.acquire()
	defer g.release()
	return Header{Cluster: g.machine.ClusterID(), Member: c.member, Term: c.seen.Load().Term, Revision: g.machine.Space(space).Revision()}
}
