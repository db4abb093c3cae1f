// Package repair decides how a member responds when its state is corrupt.
//
// Components that detect corruption notify a Repairer, which arranges for the state to be replaced
// with a copy from another member. A member whose state cannot be opened starts with an empty
// placeholder. Corruption is detected by the storage engine and the scrubber, and the replacement
// itself is performed by replica.Repair.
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

// Corruption describes a state directory that contains corrupt data.
type Corruption struct {
	Dir    string
	Err    error
	Needed bool // the corrupt data was requested, so the member must stop unless the state is replaced
}

// errMarkedCorrupt is the cause reported when a repair from an earlier run is resumed.
var errMarkedCorrupt = fault.New(fault.Corrupt, "the state was found to be corrupt in an earlier run")

// Repairer initiates the replacement of a member's corrupt state.
type Repairer struct {
	reports chan Corruption
}

// NewRepairer returns a Repairer for a member whose state is not open yet.
func NewRepairer() *Repairer { return &Repairer{reports: make(chan Corruption, 1)} }

// Report reports corruption. It does not block.
func (k *Repairer) Report(d Corruption) {
	select {
	case k.reports <- d:
	default: // a report is already queued; any other corruption will be reported again when next encountered
	}
}

// Start describes how a member opens its state.
type Start struct {
	Store  *replica.Store
	Open   func() (*state.Machine, error)                  // opens the state that Store points to
	Use    func(e *storage.Engine) (*state.Machine, error) // opens an empty placeholder state instead
	Self   state.Member                                    // this member
	Secure bool                                            // passed to state.Bootstrap
	Alone  bool                                            // do not request a state from other members
	Fail   func(error)                                     // stops the member
	Logger *slog.Logger
}

// Open opens a member's state. If the state is corrupt and another member may have an intact copy,
// Open returns an empty placeholder and sets stateless; see replica.Options.StateCorrupt.
func (k *Repairer) Open(s *Start) (m *state.Machine, stateless bool, err error) {
	m, err = s.open()
	switch {
	case err == nil && s.Store.MarkedCorrupt():
		k.Report(Corruption{s.Store.StateDir(), errMarkedCorrupt, false})
	case err != nil && s.replaceable(err):
		reason := err
		if m, err = s.empty(reason); err == nil {
			k.Report(Corruption{s.Store.StateDir(), reason, true})
			return m, true, nil
		}
	}
	return m, false, err
}

var errOlder = fault.New(fault.Corrupt, "the state is older than the beginning of the log")

// open opens the state, and returns an error if the state is too old for log replay. An outdated
// state can indicate corruption, because a bit flip at the end of the engine's manifest is
// indistinguishable from a crash before the last tables were written.
func (s *Start) open() (*state.Machine, error) {
	m, err := s.Open()
	if errors.Is(err, state.ErrNotBootstrapped) {
		return nil, fmt.Errorf("%w: %w", errOlder, err)
	}
	if err != nil || s.Store.CanReplayFrom(m.Applied()) || s.Store.Sole() || s.Alone {
		return m, err // if no other state is available, replica.New reports the error with a hint
	}
	e, at := m.Engine(), m.Applied()
	err = errOlder.WithHint("the state ends at entry %d, which can result from copying the data directory of a running member. "+
		"If no other member has the data, restore a backup or a snapshot (docs/cluster/backup.md)", at)
	return nil, errors.Join(err, m.Close(), e.Close())
}

// replaceable reports whether err indicates a corrupt state that another member may be able to
// replace.
func (s *Start) replaceable(err error) bool {
	return fault.From(err).Kind == fault.Corrupt && !errors.Is(err, seal.ErrRolledBack) && !s.Store.Sole() && !s.Alone
}

// empty creates the placeholder state for a member that is waiting for an intact state. The
// placeholder is in memory and contains only the member itself.
func (s *Start) empty(reason error) (*state.Machine, error) {
	s.Logger.Error("cannot open the state; this member will not serve clients until it receives a state from another member", "dir", s.Store.StateDir(), "error", reason)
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

// Member holds the parts of a running member that a Repairer needs.
type Member struct {
	Store   *replica.Store
	Replica *replica.Replica
	Fail    func(error) // stops the member
}

// Run starts a repair for each reported corruption until ctx is done.
func (k *Repairer) Run(ctx context.Context, m Member) {
	for {
		select {
		case <-ctx.Done():
			return
		case d := <-k.reports:
			m.repair(d)
		}
	}
}

// Step handles one pending report, like one iteration of Run. It is used by simulations, which
// control the timing.
func (k *Repairer) Step(m Member) (noticed bool) {
	select {
	case d := <-k.reports:
		m.repair(d)
		return true
	default:
		return false
	}
}

func (m Member) repair(d Corruption) {
	if d.Dir == m.Store.StateDir() && !m.Replica.Repair(d.Err, d.Needed) && d.Needed {
		m.Fail(d.Err)
	}
}

// Scrubbed handles a corrupt file found by the scrubber. It reports whether the file belongs to the
// member's state.
func (k *Repairer) Scrubbed(s *replica.Store, f seal.Finding) bool {
	dir := s.StateDir()
	if !strings.HasPrefix(f.Path, dir+string(filepath.Separator)) {
		return false
	}
	k.Report(Corruption{dir, f.Err, false})
	return true
}
