package datadir

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/keyprovider"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/state"
)

// Keys manages the keys of an open data directory: it tests the configured KEK source, changes the
// slots, rotates the keys and re-encrypts the files. Its only durable state is the KEYRING and the
// headers of the files, so all work resumes after a crash. Keys is safe for concurrent use.
type Keys struct {
	d      *Dir
	ctx    context.Context // ends when the directory is closed
	cancel context.CancelFunc
	work   sync.WaitGroup

	patience time.Duration // statusPatience, except in tests
	wake     chan struct{} // makes watch compute the time of its next test again

	change sync.Mutex // held while the source is tested or the slots are changed
	pass   sync.Mutex // held during a pass of re-encryption; taken after change

	fileLocked bool                     // guarded by change; see lockKeyFile
	nextSearch time.Time                // guarded by change; see checkProviders
	warned     []admintypes.SealProblem // guarded by change; see logWarnings

	hostMu   sync.Mutex // held during calls to host
	host     Host
	detached bool

	mu           sync.Mutex // leaf lock
	running      bool       // see Start
	test         sourceTest
	queued       *statusTest // see queueTest
	opened       []uint32    // the source's own slots when it last opened the keyring
	needs        []keyprovider.Dependencies
	needsOf      string // the providers that needs describes
	circular     error  // set if a provider depends on this cluster
	unfinished   error  // why the pending change could not be completed
	reencryption reencryption
	verification *admintypes.SealVerification
}

// Host is the member that uses a data directory. Each field is optional.
type Host struct {
	// FeatureLevel returns the feature level of the cluster, according to the member or standby.
	FeatureLevel func(context.Context) (uint32, error)
	// MissingFiles returns the paths of the files that the member needs but that do not exist.
	MissingFiles func() ([]string, error)
	// Reserve is the free disk space in bytes that a rotation must leave to the member.
	Reserve int64
	// Serves returns the reason why a provider with these dependencies needs the member's cluster, or
	// "" if it does not.
	Serves func(context.Context, keyprovider.Dependencies) (string, error)
}

func newKeys(d *Dir, s *source) *Keys {
	k := &Keys{d: d, test: sourceTest{source: s}}
	for _, slot := range d.ring.Slots() {
		listed := slices.ContainsFunc(s.providers(), func(p keyprovider.Provider) bool { return p.ID() == slot.KEKID })
		if slot.ID == d.ring.OpenedBy() && (listed || !isProvided(slot)) {
			k.opened = []uint32{slot.ID}
		}
	}
	k.patience, k.wake = statusPatience, make(chan struct{}, 1)
	k.ctx, k.cancel = context.WithCancel(context.Background())
	return k
}

// Keys returns the manager of the directory's keys.
func (d *Dir) Keys() *Keys { return d.keys }

// Attach sets the member that uses the directory. When it returns, the previous host is no longer
// called.
func (k *Keys) Attach(h Host) {
	k.hostMu.Lock()
	defer k.hostMu.Unlock()
	k.host, k.detached = h, false
}

// missingFiles asks the attached member for its missing files.
func (k *Keys) missingFiles() ([]string, error) {
	k.hostMu.Lock()
	defer k.hostMu.Unlock()
	if k.host.MissingFiles == nil {
		return nil, nil
	}
	return k.host.MissingFiles()
}

// Detach ends the calls to the attached member, which is stopping, and cancels the provider calls
// that its requests may be waiting for. Changes are refused from then on.
func (k *Keys) Detach() {
	k.hostMu.Lock()
	k.host, k.detached = Host{}, true
	k.hostMu.Unlock()
	k.d.env.calls.cancel()
}

var errStarting = fault.New(fault.Conflict, "the member is still starting").WithHint("try again when it is ready")

// mayRotate returns an error if the slots and keys must not be changed now, in particular while the
// host could still be downgraded to a release that cannot read rotated keys.
func (k *Keys) mayRotate(ctx context.Context) error {
	if !k.isRunning() && !k.d.offline {
		return errStarting
	}
	k.hostMu.Lock()
	defer k.hostMu.Unlock()
	if k.detached {
		return errClosed
	}
	if k.host.FeatureLevel == nil || k.d.ring.Generation() > 1 { // a rotation has already ruled out a downgrade
		return nil
	}
	level, err := k.host.FeatureLevel(ctx)
	if err != nil || level >= state.SealLevel {
		return err
	}
	next := "Upgrade every member to this release and finish the upgrade; check the progress with: holdfast upgrade status"
	if k.d.offline {
		next = "Start the member or standby, finish the upgrade with `holdfast upgrade finish`, and then change the keys"
	}
	return state.ErrFeatureLevel.WithHint("an earlier release cannot open a data directory after its keys have changed. %s", next)
}

// Start declares that the directory was opened with the configuration that will also open it at the
// next start. Only then may a previous KEK lose its slot. Start also begins to test the source
// periodically, and resumes an unfinished rotation. Calls after the first have no effect.
func (k *Keys) Start() {
	k.mu.Lock()
	if !k.running {
		k.running = true
		k.goLocked(k.watch)
	}
	k.mu.Unlock()
	k.reencrypt(0)
}

func (k *Keys) isRunning() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.running
}

// goLocked runs f in the background, unless the directory has been closed.
func (k *Keys) goLocked(f func()) {
	if k.ctx.Err() == nil {
		k.work.Go(f)
	}
}

// close stops the background work, and waits for a change in progress.
func (k *Keys) close() {
	k.mu.Lock()
	k.cancel()
	k.mu.Unlock()
	k.d.env.calls.stop()
	k.work.Wait()
	k.change.Lock()
	defer k.change.Unlock()
}

// pause holds off all changes to the directory until resume is called.
func (k *Keys) pause() (resume func()) {
	k.change.Lock()
	k.mu.Lock()
	k.reencryption.paused = true
	if k.reencryption.interrupt != nil {
		k.reencryption.interrupt()
	}
	k.mu.Unlock()
	k.pass.Lock()
	return func() {
		k.mu.Lock()
		k.reencryption.paused = false
		k.mu.Unlock()
		k.pass.Unlock()
		k.change.Unlock()
	}
}

var errClosed = fault.New(fault.Unavailable, "the member is stopping")

// Do performs a request and returns the resulting state. It ignores r.Member.
func (k *Keys) Do(ctx context.Context, r admintypes.SealRequest) (admintypes.SealState, error) {
	if r.Op == admintypes.SealProgress {
		return k.State(), nil
	}
	if r.BytesPerSecond < 0 {
		return admintypes.SealState{}, fault.New(fault.Invalid, "the rate must not be negative")
	}
	if r.Op == admintypes.SealStatus {
		return k.status(ctx)
	}
	k.change.Lock()
	defer k.change.Unlock()
	if err := ctx.Err(); err != nil {
		return admintypes.SealState{}, err
	}
	return k.perform(r)
}

// addRecovery adds recovery codes. It does not test the source, because a code is most urgent when
// the source fails. The caller holds k.change.
func (k *Keys) addRecovery(codes []string) (admintypes.SealState, error) {
	for _, code := range codes {
		if err := k.d.AddRecoveryCode(code); err != nil {
			return admintypes.SealState{}, visible(err)
		}
		k.d.env.Log.Info("created a recovery code for the keyring")
	}
	return k.State(), nil
}

// perform performs a request. The caller holds k.change.
func (k *Keys) perform(r admintypes.SealRequest) (admintypes.SealState, error) {
	if k.ctx.Err() != nil {
		return admintypes.SealState{}, errClosed
	}
	if r.Op == admintypes.SealAddRecovery {
		return k.addRecovery(r.RecoveryCodes)
	}
	defer wait.Signal(k.wake)
	c := &change{Keys: k, request: r, rate: int(min(r.BytesPerSecond, math.MaxInt))}
	if err := c.run(k.ctx); err != nil { // a change is not abandoned halfway because its caller left
		return admintypes.SealState{}, visible(err)
	}
	k.survey()
	s := k.stateOf(c.now)
	if s.Notes, s.Unchanged = c.notes, c.unchanged; s.Pending != nil {
		s.Pending.Source = c.sourceText
	}
	return s, nil
}

// visible returns err in a form that reaches a remote caller whole. The kind is never Unavailable,
// because a client would then repeat the request on another member.
func visible(err error) error {
	cause := fault.From(err)
	f := &fault.Error{Kind: fault.Conflict, Reason: err.Error(), Hint: cause.Hint}
	if cause.Kind == fault.Invalid || cause.Kind == fault.NotFound || cause.Kind == fault.Unsupported {
		f.Kind = cause.Kind
	}
	return fault.Advise(err, f)
}

// State returns the latest known state, without any I/O other than a check of the key's device.
func (k *Keys) State() admintypes.SealState { return k.stateOf(k.latestTest()) }

func (k *Keys) latestTest() sourceTest {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.test
}

func (k *Keys) stateOf(test sourceTest) admintypes.SealState {
	ring, problems := k.d.ring, k.problemsOf(test)
	k.mu.Lock()
	work, verification := k.reencryption, k.verification
	if verification != nil {
		verification = new(*verification)
	}
	k.mu.Unlock()
	s := admintypes.SealState{
		Fingerprint: ring.Fingerprint(), Key: k.d.key.String(), Protects: k.protects(),
		Fallback: test.fallback.at, Problems: problems, Warnings: test.source.warnings(), Verification: verification,
	}
	for _, slot := range ring.Slots() {
		s.Slots = append(s.Slots, admintypes.SealSlot{
			ID: slot.ID, Key: slot.KEKID, InUse: test.opens(slot.ID), Recovery: slot.Recovery(), Pending: slot.Pending, Unavailable: test.unavailable(slot.KEKID),
		})
		if slot.Pending {
			s.Pending = &admintypes.SealPending{Slot: slot.ID, Key: slot.KEKID, Next: k.nextStep(slot)}
		}
	}
	generations := ring.Generations()
	s.Generation = generations[len(generations)-1]
	if len(generations) > 1 {
		s.Reencryption = &admintypes.SealReencryption{Done: work.done, Blocked: work.blocked}
	}
	for _, number := range generations {
		g := admintypes.SealGeneration{Number: number}
		if i := slices.IndexFunc(work.usage, func(u seal.Usage) bool { return u.Generation == number }); i >= 0 {
			g.Files, g.Bytes = work.usage[i].Files, work.usage[i].Bytes
		}
		if s.Generations = append(s.Generations, g); number != s.Generation {
			s.Reencryption.Files += g.Files
			s.Reencryption.Bytes += g.Bytes
		}
	}
	return s
}

// pending returns the slot of a new KEK that is not in use yet.
func (k *Keys) pending() (seal.Slot, bool) {
	slots := k.d.ring.Slots()
	if i := slices.IndexFunc(slots, func(s seal.Slot) bool { return s.Pending }); i >= 0 {
		return slots[i], true
	}
	return seal.Slot{}, false
}

// Clusters returns the IDs of the Holdfast clusters that this directory's providers depend on, as
// far as they are known.
func (k *Keys) Clusters() (ids []uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, n := range k.needs {
		ids = append(ids, n.Clusters...)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// protects describes what encryption at rest protects. A provider protects a stolen disk only if no
// other slot belongs to a key that may be on that disk.
func (k *Keys) protects() string {
	s := k.latestTest().source
	slots := k.d.ring.Slots()
	if i := slices.IndexFunc(slots, isLocalKey); i >= 0 && s.external() {
		return fmt.Sprintf("protects the data only if the key of slot %d (%s) is not on this host", slots[i].ID, slots[i].KEKID)
	}
	return s.protects()
}

// isLocalKey reports whether a slot belongs to neither a provider nor a recovery code.
func isLocalKey(s seal.Slot) bool { return !s.Recovery() && !isProvided(s) }

// isProvided reports whether a provider wrapped the slot.
func isProvided(s seal.Slot) bool {
	kind, _, _ := strings.Cut(s.KEKID, ":")
	return keyprovider.Is(kind)
}
