package simulation

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/test/history"
)

const (
	clusterID = 0xc1
	dataDir   = "/data"
)

// member is one member of the cluster, through all of its runs.
type member struct {
	w      *world
	number int // from 1
	id     uint64
	disk   *disk
	kek    *kek
	skew   time.Duration // of the wall clock: only stamps see it
	tick   time.Duration // between ticks of the log: its quartz is not that of the others
	beat   time.Duration // between ticks of core

	boots   int
	pace    pace
	stepper *replica.Stepper // nil: the member is down
	core    *core.Core
	store   *replica.Store
	ring    *seal.Keyring
	keeper  *repair.Repairer // has a damaged state replaced
	cancel  context.CancelFunc
	keepers sync.WaitGroup
	leads   uint64 // the term in which it was last seen to lead
	touched bool   // the driver has to look at it
	applied uint64 // index
	links   []*link
	ending  bool          // it has heard of its removal
	gone    bool          // removed from the cluster for good
	spoiled bool          // its disk is damaged: it must not start, and is to be replaced
	rotten  bool          // a bit of its disk has flipped, in something that nobody can replace
	hurt    []*flip       // bits of its state that have flipped and may still be there
	state   string        // the directory of its state
	flipped bool          // a bit of its state has flipped at some time
	mending bool          // it is replacing its state
	behind  bool          // it has failed to apply an entry to its current state
	second  bool          // a process on a copy of the disk of a member that runs
	voter   bool          // as far as the simulation knows
	served  bool          // a write in the end
	listed  bool          // it was seen among the cluster's members
	peerURL string        // of one that was invited
	guarded bool          // its disk may fail: steps run on a goroutine that may end
	said    bool          // has published itself in this run
	skip    state.EntryID // what the operator starts it with, since it has ended there
	held    bool          // it stays down until a fault is over

	met    map[int]bool // the members that know its data directory, by number
	reborn bool         // its disk was emptied: the others must not take it for what it was
	older  uint64       // its disk is an older copy, which lacks this entry; 0: it is not

	repairSince time.Time // when its latest repair began

	fatal     fatal
	busy      [numWork]bool
	stalled   time.Duration // the disk stands still until then
	paused    time.Duration // the process stands still until then
	pauses    []history.Pause
	published *operation
}

// The kinds of work that the driver schedules for a member.
const (
	workTurn = iota
	workWrite
	workSync
	workApply
	numWork
)

// fatal is what the storage engine has reported.
type fatal struct {
	mu  sync.Mutex
	err error
}

func (f *fatal) get() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

func (m *member) up() bool { return m.stepper != nil }

func (m *member) name() string { return "m" + strconv.Itoa(m.number) }

// pauseFor stops the process for d from now, in place of any current pause.
func (m *member) pauseFor(d time.Duration) {
	m.resume()
	now := m.w.now()
	m.paused = now + d
	m.pauses = append(m.pauses, history.Pause{From: int64(now), To: int64(m.paused)})
}

// resume ends the current pause, if there is one.
func (m *member) resume() {
	if now := m.w.now(); m.paused > now {
		m.pauses[len(m.pauses)-1].To = int64(now)
	}
	m.paused = 0
}

func (m *member) url() string {
	if m.peerURL != "" {
		return m.peerURL
	}
	return fmt.Sprintf("https://m%d:2380", m.number)
}

// kek is the key that seals a member's disk. It can be away, or be another one.
type kek struct {
	mask byte
	away bool
}

var errKeyAway = errors.New("the key service does not answer")

// ID implements seal.KEK.
func (k *kek) ID() string { return fmt.Sprintf("sim:%x", k.mask) }

// Wrap implements seal.KEK.
func (k *kek) Wrap(_ context.Context, plaintext, _ []byte) ([]byte, error) {
	if k.away {
		return nil, errKeyAway
	}
	out := slices.Clone(plaintext)
	for i := range out {
		out[i] ^= k.mask
	}
	return append([]byte{0}, out...), nil // random bytes could pass for the head of an envelope
}

// Unwrap implements seal.KEK.
func (k *kek) Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error) {
	plain, err := k.Wrap(ctx, wrapped[1:], aad)
	if err != nil {
		return nil, err
	}
	return plain[1:], nil
}

// silent is an audit record that keeps nothing. The record has tests of its own.
type silent struct{}

// Commit implements core.Recorder.
func (silent) Commit(audit.Event) error { return nil }

// Note implements core.Recorder.
func (silent) Note(audit.Event) {}

// Err implements core.Recorder.
func (silent) Err() error { return nil }

// noise reads as random bytes, the same in each run.
type noise struct{ r *rand.ChaCha8 }

// Read implements io.Reader.
func (n noise) Read(b []byte) (int, error) { return n.r.Read(b) }

func (m *member) storeOptions(ring *seal.Keyring) replica.StoreOptions {
	c := &m.w.plan
	return replica.StoreOptions{
		FS: m.disk, Dir: dataDir, Ring: ring, Logger: m.w.logger(m),
		SegmentBytes: c.SegmentBytes, CacheBytes: 64 << 10, KeepEntries: c.KeepEntries, FlushEntries: c.FlushEntries,
	}
}

func (m *member) fs(ring *seal.Keyring) vfs.FS {
	if m.w.plan.Sealed {
		return seal.NewFS(m.disk, ring, dataDir)
	}
	return m.disk
}

// memTableBytes is so large that the storage engine never flushes unless it is asked to. The point at
// which a memtable fills is random, because the heights of its skip list nodes are.
const memTableBytes = 256 << 20

// cacheBytes returns the size of the block cache. Memtables take their memory from the cache, so
// chance can decide whether a corrupt block is still cached. With continuous flips, the cache is
// therefore smaller than any memtable, and holds no block.
func (p *plan) cacheBytes() int64 {
	if p.Flips {
		return 64 << 10
	}
	return 1 << 20
}

func (m *member) engine(ring *seal.Keyring) func(dir string) (*storage.Engine, error) {
	return func(dir string) (*storage.Engine, error) {
		return storage.Open(storage.Options{
			FS: m.fs(ring), Dir: dir, Split: mvcc.Split, CacheBytes: m.w.plan.cacheBytes(), MemTableBytes: memTableBytes, Simulated: true,
			Logger: m.w.logger(m), OnFatal: m.onFatal, OnCorrupt: m.onCorrupt(dir), MakeDurable: func(path string) error { return seal.Rewrite(m.disk, path) },
		})
	}
}

// onCorrupt returns what the storage engine in dir tells of bytes that do not verify.
func (m *member) onCorrupt(dir string) func(error) {
	keeper := m.keeper
	if keeper == nil {
		return nil // it is being made
	}
	return func(err error) { keeper.Report(repair.Corruption{Dir: dir, Err: err, Needed: true}) }
}

// onFatal is called by the storage engine. Whatever the engine still does counts no more: it sees a disk that works again, on
// which nothing that it writes will be found.
func (m *member) onFatal(err error) {
	m.fatal.mu.Lock()
	if m.fatal.err == nil {
		m.fatal.err = err
	}
	m.fatal.mu.Unlock()
	m.disk.leave()
	pc := make([]uintptr, 16)
	frames := runtime.CallersFrames(pc[:runtime.Callers(2, pc)])
	for {
		f, more := frames.Next()
		if strings.HasSuffix(f.Function, "storage.logAdapter.Fatalf") || strings.HasSuffix(f.Function, "storage.(*directory).Sync") {
			m.w.leaked.Store(true)
			runtime.Goexit() // the engine would stand still here, with its locks
		}
		if !more {
			return
		}
	}
}

// create makes the member's disk. A founder knows all founders and is a voter, a joiner knows the members that there are.
func (m *member) create(members []state.Member, founder bool) error {
	m.disk, m.kek = newDisk(), &kek{mask: 0x5a}
	if err := m.disk.MkdirAll(dataDir, 0o700); err != nil {
		return err
	}
	root, err := m.disk.OpenDir("/")
	if err == nil {
		err = root.Sync() // a data directory that exists before it is used: an operator's business
	}
	if err != nil {
		return err
	}
	ring, err := seal.CreateKeyring(m.disk, dataDir, m.kek)
	if err != nil {
		return err
	}
	var voters []uint64
	for i := range members {
		if founder {
			voters = append(voters, members[i].ID)
		}
	}
	boot := replica.Bootstrap{Cluster: clusterID, Member: m.id, Voters: voters}
	store, err := replica.Create(m.storeOptions(ring), boot, func(dir string) error {
		e, err := m.engine(ring)(dir)
		if err != nil {
			return err
		}
		return errors.Join(m.found(e, members, founder), e.Close())
	})
	if err != nil {
		return err
	}
	return store.Close()
}

// found does what node does for a new member.
func (m *member) found(e *storage.Engine, members []state.Member, founder bool) error {
	if err := state.Bootstrap(e, clusterID, members, m.w.plan.Level, true); err != nil {
		return err
	}
	if founder {
		machine, err := state.Open(e, state.Options{})
		if err != nil {
			return err
		}
		_, err = machine.Apply([]state.Entry{{Index: 1, Term: 1}})
		if err = errors.Join(err, machine.Close()); err != nil {
			return err
		}
	}
	return e.Flush()
}

// knows is the feature level that the member says it knows: the founders of some clusters begin with one less.
func (m *member) knows() uint32 {
	if m.w.plan.Upgraded && m.boots == 1 && m.number <= m.w.plan.Members {
		return m.w.plan.Knows - 1
	}
	return m.w.plan.Knows
}

// start runs the member, as node does.
func (m *member) start() (err error) {
	w := m.w
	if fresh := m.disk.dead(); fresh != nil {
		m.disk = fresh
	}
	m.fatal.err, m.guarded, m.keeper = nil, m.rotten || len(m.hurt) > 0, repair.NewRepairer()
	ring, err := seal.OpenKeyring(m.disk, dataDir, m.kek)
	if err != nil {
		return err
	}
	store, err := replica.Open(m.storeOptions(ring))
	if err != nil {
		return err
	}
	machine, stateless, err := m.keeper.Open(&repair.Start{
		Store: store, Open: func() (*state.Machine, error) { return m.openKept(ring, store.StateDir()) }, Use: m.openState,
		Self: state.Member{ID: m.id, PeerURLs: []string{m.url()}}, Secure: true, Fail: m.onFatal, Logger: w.logger(m),
	})
	if err != nil {
		return errors.Join(err, store.Close())
	}
	e := machine.Engine()
	m.store, m.ring = store, ring
	m.boots++
	seed := w.plan.Seed<<16 ^ uint64(m.number)<<8 ^ uint64(m.boots)
	rng := rand.New(rand.NewPCG(seed, 77))
	m.pace = w.drawPace(seed)
	m.core, err = core.New(core.Options{
		SweepRows: m.pace.sweepRows, SweepPause: m.pace.sweepPause,
		Machine: machine, OpenState: m.openState, NewEngine: m.engine(ring), Member: m.id, Boot: rng.Uint64(), Clock: time.Now, Logger: w.logger(m),
		Rand: noise{rand.NewChaCha8(sha256.Sum256(fmt.Appendf(nil, "core %d", seed)))}, Audit: silent{},
		Limits:     core.Limits{ReserveBytes: w.plan.ReserveBytes, MaxLearners: 2},
		BcryptCost: 4, Election: w.plan.Election, ClusterToken: "sim", ProgressInterval: time.Minute, CheckpointInterval: w.plan.Checkpoint,
		KnownLevel: m.knows(), LevelDelay: 2 * time.Minute, Compaction: core.AutoCompaction{Revisions: w.plan.KeepRevisions}, FreeDisk: func() (int64, error) { return m.disk.free(), nil },
	})
	if err != nil {
		return errors.Join(err, machine.Close(), e.Close(), store.Close())
	}
	stepper, err := replica.NewStepper(store, replica.Options{
		Machine: &watched{m, m.core}, Source: m.core, Stamp: core.Stamp(func() time.Time { return time.Now().Add(m.skew) }),
		Clock: replica.Wall{}, Rand: rand.NewPCG(seed, 78), Logger: w.logger(m), Tick: w.plan.Heartbeat,
		ElectionTicks: int(w.plan.Election / w.plan.Heartbeat), Dial: m.dial, Identify: identify, OnLeader: m.onLeader,
		Repairs: true, StateCorrupt: stateless, Compose: m.compose(m.core, rand.New(rand.NewPCG(seed, 80))), EarlyElections: m.core.EarlyElections,
	})
	if err != nil {
		m.core.Close()
		return errors.Join(err, m.core.Release().Close(), e.Close(), store.Close())
	}
	m.core.Attach(stepper.Replica(), stepper.Replica())
	m.stepper, m.busy, m.said, m.ending, m.leads, m.stalled = stepper, [numWork]bool{}, false, false, 0, 0
	m.resume()
	synctest.Wait() // the engine deletes obsolete files and reads table statistics before the first sweep
	ctx, cancel := context.WithCancel(context.Background())
	m.cancel = cancel
	housekeep := m.core.Janitor.Housekeep       // stop may take core away before the goroutine runs
	m.keepers.Go(func() { _ = housekeep(ctx) }) // it ends with ctx only
	m.applied = stepper.Replica().Status().Applied
	w.stateOf(m)
	m.trapRaise(machine.FeatureLevel(), rng)
	return stepper.Begin()
}

// openKept opens the state that the member has kept.
func (m *member) openKept(ring *seal.Keyring, dir string) (*state.Machine, error) {
	e, err := m.engine(ring)(dir)
	if err != nil {
		return nil, err
	}
	machine, err := m.openState(e)
	if err == nil && m.skip.Index != 0 {
		_, err = machine.Skip(m.skip)
	}
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return machine, nil
}

func identify(_ net.Conn, id uint64) (policy.Principal, error) {
	return policy.NewMember(fmt.Sprintf("%x", id), policy.Certificate{}), nil
}

func (m *member) onLeader(l replica.Leadership) {
	m.w.log("%s sees leader %s in term %d self %v", m.name(), m.w.nameOf(l.Leader), l.Term, l.Self)
	c := m.core
	m.w.on(m, 0, func() { c.LeaderChanged(l) }) // the callers that it wakes must not run beside the loop
	if l.Leader == m.id && !l.Self && m.w.successor != nil {
		m.w.successor(m)
		m.w.successor = nil
	}
	if l.Self && m.leads != l.Term && m.disk.dead() == nil { // a process runs on after its simulated crash, until the end of the event
		m.leads = l.Term
		m.w.elected(m, l.Term)
	}
}

// stop ends the run as the death of the process does. What is on the disk now, or was when its trap went off, is what the next
// run finds.
func (m *member) stop() {
	m.disk.leave()
	s, c := m.stepper, m.core
	m.stepper, m.core = nil, nil
	closed := make(chan error, 1)
	go func() {
		m.cancel()
		m.keepers.Wait()
		err := s.Kill()
		c.Close()
		machine := c.Release()
		closed <- errors.Join(err, machine.Close(), machine.Engine().Close())
	}()
	synctest.Wait()
	select {
	case <-closed: // an error is that of a run whose disk does not count any more
	default:
		m.w.leaked.Store(true) // an engine that met a fault does not close
	}
}

// watched is the machine of a member, with the invariants of all members checked at each entry.
type watched struct {
	m *member
	*core.Core
}

// Apply implements replica.Machine. Where the state is hashed, entries are cut.
func (x *watched) Apply(entries []replica.Entry) (decisions []replica.Decision, err error) {
	w := x.m.w
	synctest.Wait() // who has waited for the entries before looks at the state before
	for len(entries) > 0 {
		n := len(entries)
		if x.m.pace.batch > 0 {
			n = min(n, x.m.pace.batch)
		}
		every := w.plan.HashEvery
		if room := every - (entries[0].Index-1)%every; uint64(n) > room {
			n = int(room)
		}
		d, err := x.Core.Apply(entries[:n])
		if err != nil {
			x.m.behind = x.m.behind || isDamage(err)
			return decisions, err
		}
		decisions = append(decisions, d...)
		for i := range entries[:n] {
			if x.m.disk.dead() == nil { // else it is no more than a dream of a process that has died
				w.applied(x.m, &entries[i])
			}
		}
		x.m.applied = entries[n-1].Index
		if last := entries[n-1].Index; last%every == 0 && x.m.disk.dead() == nil {
			w.compare(x.m, last)
		}
		entries = entries[n:]
		synctest.Wait() // who was woken looks at this state, not at the next
	}
	return decisions, nil
}

// Stage implements replica.Machine.
func (x *watched) Stage(dir string, r io.Reader) (replica.Staged, error) {
	s, err := x.Core.Stage(dir, r)
	if err != nil {
		return nil, err
	}
	return orderly{s}, nil
}

// orderly is a received state whose installation waits for the goroutines that the entries applied
// just before it have woken.
type orderly struct{ replica.Staged }

// Install implements replica.Staged.
func (s orderly) Install() error {
	synctest.Wait()
	return s.Staged.Install()
}

// lines writes log lines of members to where the trace is printed.
type lines struct {
	w *world
	m *member
}

// Write implements io.Writer.
func (l lines) Write(b []byte) (int, error) {
	l.w.logMu.Lock()
	defer l.w.logMu.Unlock()
	fmt.Fprintf(l.w.verbose, "%13.6f   %s: %s", l.w.now().Seconds(), l.m.name(), b)
	return len(b), nil
}

func (w *world) logger(m *member) *slog.Logger {
	if w.verbose == nil {
		return slog.New(slog.DiscardHandler)
	}
	drop := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	return slog.New(slog.NewTextHandler(io.Writer(lines{w, m}), &slog.HandlerOptions{Level: slog.LevelInfo, ReplaceAttr: drop}))
}
