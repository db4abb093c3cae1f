// Package repair decides what a member does when its state does not verify.
//
// Job: who notices damage tells a Keeper, which has the state replaced by that of another member; a member whose state does not open starts
// without one. Not its job: to find damage (the storage engine, the scrub), or the replacement itself (replica.Repair).
package repair

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Damage is a state directory in which something does not verify.
type Damage struct {
	Dir    string
	Err    error
	Needed bool // something has asked for what is damaged: without a new state the member has to end
}

// errFoundBefore is why a state is replaced that was to be when the member ended.
var errFoundBefore = fault.New(fault.Corrupt, "the state was found to be damaged in an earlier run")

// Keeper has the damaged state of one member replaced.
type Keeper struct {
	noticed chan Damage
}

// NewKeeper returns the keeper of a member that is not open yet.
func NewKeeper() *Keeper { return &Keeper{noticed: make(chan Damage, 1)} }

// Notice is told of damage. It does not block.
func (k *Keeper) Notice(d Damage) {
	select {
	case k.noticed <- d:
	default: // the one that waits says the same, or whoever meets this one again will
	}
}

// Start says how a member opens its state.
type Start struct {
	Store  *replica.Store
	Open   func() (*state.Machine, error)                  // opens the state that Store names
	Use    func(e *storage.Engine) (*state.Machine, error) // opens an empty state in its place
	Self   state.Member                                    // this member
	Secure bool                                            // as state.Bootstrap has it
	Alone  bool                                            // no other member may be asked for its state
	Fail   func(error)                                     // ends the member
	Logger *slog.Logger
}

// Open opens the state of a member. If it is damaged, and another member may have a good one, Open returns an empty state and reports that
// it has none: see replica.Options.Damaged.
func (k *Keeper) Open(s *Start) (m *state.Machine, stateless bool, err error) {
	m, err = s.open()
	switch {
	case err == nil && s.Store.Damaged():
		k.Notice(Damage{s.Store.StateDir(), errFoundBefore, false})
	case err != nil && s.replaceable(err):
		reason := err
		if m, err = s.empty(reason); err == nil {
			k.Notice(Damage{s.Store.StateDir(), reason, true})
			return m, true, nil
		}
	}
	return m, false, err
}

var errOlder = fault.New(fault.Corrupt, "the state is older than the beginning of the log")

// open opens the state, or says that it is not the one that the log goes on from. A bit that flips at the end of the engine's manifest looks
// as if the last tables had never been written: that is how a crash leaves it.
func (s *Start) open() (*state.Machine, error) {
	m, err := s.Open()
	if errors.Is(err, state.ErrNotBootstrapped) {
		return nil, fmt.Errorf("%w: %w", errOlder, err)
	}
	if err != nil || s.Store.GoesOnFrom(m.Applied()) || s.Store.Sole() || s.Alone {
		return m, err // where no other state can be had, replica.New says what to do
	}
	e, at := m.Engine(), m.Applied()
	return nil, errors.Join(errOlder.WithHint("it ends at entry %d", at), m.Close(), e.Close())
}

// replaceable reports whether err says that the state is damaged, and another member may have a good one.
func (s *Start) replaceable(err error) bool {
	return fault.From(err).Kind == fault.Corrupt && !errors.Is(err, seal.ErrRolledBack) && !s.Store.Sole() && !s.Alone
}

// empty makes the state of a member that waits for a good one: it is in memory and holds nothing but the member itself.
func (s *Start) empty(reason error) (*state.Machine, error) {
	s.Logger.Error("the state does not open: this member serves nobody until another one has sent its state", "dir", s.Store.StateDir(), "error", reason)
	e, err := storage.Open(storage.Options{FS: vfs.NewMem(), Dir: "empty", Split: mvcc.Split, Logger: s.Logger, OnFatal: s.Fail})
	if err != nil {
		return nil, err
	}
	level := state.StaticLevel
	if s.Secure {
		level = state.MaxLevel
	}
	var m *state.Machine
	if err = state.Bootstrap(e, s.Store.Cluster(), []state.Member{s.Self}, level, s.Secure); err == nil {
		m, err = s.Use(e)
	}
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return m, nil
}

// Member is what a Keeper needs of a member that runs.
type Member struct {
	Store   *replica.Store
	Replica *replica.Replica
	Fail    func(error) // ends the member
}

// Run has damaged states replaced until ctx ends.
func (k *Keeper) Run(ctx context.Context, m Member) {
	for {
		select {
		case <-ctx.Done():
			return
		case d := <-k.noticed:
			m.repair(d)
		}
	}
}

// Step does what Run does about damage that was noticed. It is for a simulation, which decides when.
func (k *Keeper) Step(m Member) (noticed bool) {
	select {
	case d := <-k.noticed:
		m.repair(d)
		return true
	default:
		return false
	}
}

func (m Member) repair(d Damage) {
	if d.Dir == m.Store.StateDir() && !m.Replica.Repair(d.Err, d.Needed) && d.Needed {
		m.Fail(d.Err)
	}
}

// Scrubbed is told of a damaged file that a scrub has found. It reports whether the file belongs to the member's state.
func (k *Keeper) Scrubbed(s *replica.Store, f seal.Finding) bool {
	dir := s.StateDir()
	if !strings.HasPrefix(f.Path, dir+string(filepath.Separator)) {
		return false
	}
	k.Notice(Damage{dir, f.Err, false})
	return true
}
