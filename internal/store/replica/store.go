package replica

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/seal"
)

// rejoinHint tells the operator how to recover a member whose data directory cannot be trusted.
const rejoinHint = "this member may have lost acknowledged votes or entries and must not restart with this data\n" +
	"  - with cluster.members, only move the data directory away and start again\n" +
	"  - otherwise, remove the member, move the data directory away and join as a new member\n" +
	"  - for a single-member cluster, restore a backup with `holdfast restore`"

// marker is the content of the CURRENT file, which records the valid state directory and the start
// of the log.
type marker struct {
	id       logID
	state    uint64   // number of the state directory
	start    position // the entry before the log's first entry, as of when the state was created or received
	segment  uint64   // the newest segment when the marker was written; this segment or a later segment must exist
	voters   []uint64
	learners []uint64
}

func (m *marker) encode() []byte {
	b := []byte{1}
	for _, v := range [...]uint64{m.id.cluster, m.id.member, m.state, m.start.index, m.start.term, m.segment} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return appendIDs(appendIDs(b, m.voters), m.learners)
}

func decodeMarker(b []byte) (marker, error) {
	r := reader{wire.Reader{B: b}}
	version := r.Byte()
	if version != 1 {
		return marker{}, fmt.Errorf("%s has format version %d, which this release does not support", layout.Current, version)
	}
	m := marker{id: logID{r.Fixed64(), r.Fixed64()}, state: r.Fixed64(), start: position{r.Fixed64(), r.Fixed64()}, segment: r.Fixed64()}
	m.voters, m.learners = r.ids(), r.ids()
	return m, r.end(layout.Current)
}

// Store is a member's persistent storage: the marker, the log, and the state directory. It is used
// by a single Replica.
type Store struct {
	fs     vfs.FS
	dir    string
	ring   *seal.Keyring
	logger *slog.Logger
	marker marker        // while a Replica runs, only its appender uses it
	state  atomic.Uint64 // copy of marker.state for other goroutines
	log    *raftLog
	ids    directories
}

// Exists reports whether dir contains a member's data, even if the data is incomplete.
func Exists(fs vfs.FS, dir string) (bool, error) {
	names, err := fs.List(dir)
	if isNotExist(err) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return slices.Contains(names, layout.Current) || slices.ContainsFunc(names, ownName) && !slices.Contains(names, layout.Creating), nil
}

func ownName(name string) bool {
	return name == layout.Current || name == layout.Log || isStateName(name)
}

// isStateName reports whether name is the name of a state directory. Other names, such as a manual
// copy called state-1.bak, are ignored.
func isStateName(name string) bool {
	digits, ok := strings.CutPrefix(name, layout.State)
	n, err := strconv.ParseUint(digits, 10, 64)
	return ok && err == nil && digits == strconv.FormatUint(n, 10)
}

// Create creates a new member in a directory that does not contain one. It calls build to create
// the initial state in stateDir, which does not exist yet. The initial state has the position in boot
// and the initial configuration, or is empty with applied index 0 for a joining member. It must be
// durable when build returns. If the process crashes during Create, Create can be called again.
func Create(o StoreOptions, boot Bootstrap, build func(stateDir string) error) (*Store, error) {
	if boot.Cluster == 0 || boot.Member == 0 {
		return nil, fault.New(fault.Invalid, "a member requires a cluster id and a member id")
	}
	if len(boot.Voters) > 0 && !slices.Contains(boot.Voters, boot.Member) {
		return nil, fault.New(fault.Invalid, "the initial voters do not include this member")
	}
	s := newStore(o)
	s.marker = marker{id: logID{boot.Cluster, boot.Member}, state: 1, voters: slices.Sorted(slices.Values(boot.Voters))}
	s.state.Store(1)
	var hard hardState
	if len(boot.Voters) > 0 {
		s.marker.start = position{max(boot.Index, 1), max(boot.Term, 1)}
		hard = hardState{term: s.marker.start.term, commit: s.marker.start.index}
	}
	if err := s.clearForCreate(); err != nil {
		return nil, err
	}
	if err := errors.Join(s.removeDirectoryFile(), s.clearCorruptMark()); err != nil {
		return nil, err
	}
	if err := seal.WriteFile(s.fs, s.ring, s.path(layout.Creating), []byte{1}); err != nil {
		return nil, err
	}
	if err := build(s.StateDir()); err != nil {
		if errors.Is(err, diskspace.ErrFull) { // the source of an import may share the volume
			err = errors.Join(err, s.fs.RemoveAll(s.StateDir()))
		}
		return nil, fmt.Errorf("failed to build the initial state: %w", err)
	}
	logDir := s.path(layout.Log)
	if err := s.fs.MkdirAll(logDir, 0o700); err != nil {
		return nil, err
	}
	s.log = s.newLog(o)
	s.log.start, s.log.last, s.log.hard = s.marker.start, s.marker.start.index, hard
	if err := s.log.startSegment(1, seal.PrevSegment{}, 0); err != nil {
		return nil, err
	}
	if err := s.finishCreate(); err != nil {
		return nil, errors.Join(err, s.log.abandon())
	}
	return s, nil
}

// finishCreate writes the first record and then the marker. The member exists once the marker is
// durable.
func (s *Store) finishCreate() error {
	if err := s.log.write(&record{kind: recordAppend, hasHard: true, hard: s.log.hard, prev: s.log.start}); err != nil {
		return err
	}
	if err := s.log.sync(); err != nil {
		return err
	}
	if err := seal.SyncDir(s.fs, s.dir); err != nil {
		return err
	}
	if err := s.writeMarker(s.marker); err != nil {
		return err
	}
	if err := s.fs.Remove(s.path(layout.Creating)); err != nil {
		return err
	}
	return seal.SyncDir(s.fs, s.dir)
}

// clearForCreate removes files left by an interrupted Create. It returns an error if the directory
// contains a member.
func (s *Store) clearForCreate() error {
	names, err := s.fs.List(s.dir)
	if err != nil {
		return err
	}
	crashed := slices.Contains(names, layout.Creating) && !slices.Contains(names, layout.Current)
	for _, name := range names {
		switch {
		case !ownName(name):
		case !crashed:
			return fault.New(fault.Conflict, "the data directory already holds a member").
				WithHint("%s exists in %s; to create a new member, move the directory away", name, s.dir)
		default:
			if err := s.fs.RemoveAll(s.path(name)); err != nil {
				return err
			}
		}
	}
	return nil
}

func newStore(o StoreOptions) *Store {
	return &Store{fs: o.Ring.Guard(o.FS), dir: o.Dir, ring: o.Ring, logger: orDiscard(o.Logger)}
}

func (s *Store) newLog(o StoreOptions) *raftLog {
	limits := logLimits{segment: o.SegmentBytes, keep: o.KeepBytes, cache: o.CacheBytes, reserve: max(o.ReserveBytes, 0), frame: limits.SealedFrame}
	const never = 1 << 62 // users specify the maximum integer to disable the limit; cap the value so that adding an index cannot overflow
	limits.keepEntries, limits.flushEntries = min(o.KeepEntries, never), min(o.FlushEntries, never)
	if roll := limits.rollEntries(); roll > 0 {
		limits.flushEntries = cmp.Or(limits.flushEntries, 10_000)            // etcd's --snapshot-count
		orDefault(&limits.segment, max(1<<20, int64(min(roll, 2048))*8<<10)) // these segments are short, so preallocate less
	}
	orDefault(&limits.segment, 16<<20)
	orDefault(&limits.keep, 128<<20)
	orDefault(&limits.cache, 4<<20)
	return &raftLog{fs: s.fs, space: cmp.Or(o.Space, diskspace.New(s.fs, s.dir)), dir: s.path(layout.Log), ring: s.ring, limits: limits, id: s.marker.id, logger: s.logger, rolled: s.recordSegment}
}

func orDefault[T int | int64](v *T, def T) {
	if *v <= 0 {
		*v = def
	}
}

func orDiscard(l *slog.Logger) *slog.Logger {
	if l == nil {
		return slog.New(slog.DiscardHandler)
	}
	return l
}

func (s *Store) path(name string) string { return s.fs.PathJoin(s.dir, name) }

func stateName(number uint64) string { return fmt.Sprintf("%s%d", layout.State, number) }

func (s *Store) stateDir(number uint64) string { return s.path(stateName(number)) }

// StateDir returns the directory of the valid state. It may be called from any goroutine.
func (s *Store) StateDir() string { return s.stateDir(s.state.Load()) }

// Cluster returns the cluster ID. Like Member, Cluster is safe for concurrent use. The ID is read
// from the log, because the marker is replaced whenever a new state is installed.
func (s *Store) Cluster() uint64 { return s.log.id.cluster }

// Member returns this member's ID.
func (s *Store) Member() uint64 { return s.log.id.member }

// Term returns this member's current term. A sole member starts a new term on every restart.
func (s *Store) Term() uint64 {
	s.log.mu.Lock()
	defer s.log.mu.Unlock()
	return s.log.hard.term
}

// Sole reports whether this member has never had any peers, as far as can be determined without
// opening the state. It must not be called while a Replica runs.
func (s *Store) Sole() bool {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	other := func(id uint64) bool { return id != s.Member() }
	return len(s.ids.peer) == 0 && !slices.ContainsFunc(s.marker.voters, other) && !slices.ContainsFunc(s.marker.learners, other)
}

// Finish declares that nothing more will be written to the log of a store that is not passed to
// New, so that its newest segment can be re-encrypted.
func (s *Store) Finish() { s.log.writer.Finish() }

// Close closes the files of a store that was not passed to New, or whose Replica never ran.
func (s *Store) Close() error { return s.log.abandon() }

// recordSegment updates the marker after the log has started a segment, so that the next start
// notices if that segment is missing.
func (s *Store) recordSegment() error { return s.writeMarker(s.marker) }

// writeMarker stores m with the number of the newest segment.
func (s *Store) writeMarker(m marker) error {
	m.segment = s.log.newest()
	if err := seal.WriteFile(s.fs, s.ring, s.path(layout.Current), m.encode()); err != nil {
		return fmt.Errorf("write %s: %w", layout.Current, err)
	}
	s.marker = m
	s.state.Store(m.state)
	return nil
}
