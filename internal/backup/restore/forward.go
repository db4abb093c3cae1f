package restore

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Interval is a period after the restore point whose backups could not be read.
type Interval struct {
	From, Until time.Time
	Cause       error  // why a file of this period is unreadable; nil if files are only missing
	Cluster     uint64 // 0 if it is unknown
	Superseded  bool   // an admin has chosen another cluster, so a restore can do without these backups
	Covered     bool   // a later full backup was read that includes the changes of this period
}

// Reason describes i.Cause.
func (i Interval) Reason() string {
	if i.Cause == nil {
		return "files are missing"
	}
	return backupplan.Reason(i.Cause)
}

// Carryover collects forward-only state, such as keys and revocations, from the backups after the
// restore point. This file only reads. explain and carry then decide what applies.
//
// The log contains requests, not their results. Carryover therefore replays the log on an in-memory
// copy of the control state (the shadow), and compares the outcome with the restored state. A later
// full backup replaces the shadow. Between a gap and the next full backup, transaction conditions
// cannot be evaluated, so every write is recorded as an unconfirmed change. kindOf defines how
// each change is handled.
//
// A verification has a nil Carryover, which ignores calls to addEntry, reached and nextHistory.
type Carryover struct {
	loaded   *Loaded
	restored *storage.Engine

	last   uint64                  // newest entry seen in the current history
	other  bool                    // the current history differs from the restored history
	gap    bool                    // some entries before last are missing
	shadow *state.Machine          // control state as of last; nil until needed and during a gap
	seen   map[state.Proposal]bool // batches with control calls in the current history
	copied int64                   // the revision of SpaceCA at which shadow was copied from restored, or 0

	history              // what is known about the current history
	histories  []history // the earlier histories, the restored history first
	inUseUntil int64     // the latest time at which one of them was in use
	concurrent bool      // the changes since known may precede inUseUntil

	assumed changes // unconfirmed changes since the current gap began
	failed  error   // error from nextHistory, returned by finish
}

// history is what the backups say about one history.
type history struct {
	first     *control   // the restored state, or the first full backup; nil if none was read
	ancestors []ancestor // of first
	continues bool       // first contains the end of the cluster's previous history
	late      bool       // first is later than the last use of all earlier histories

	early, steps []changes      // the changes before and after first
	known        *control       // the last known state; nil until it is needed
	end          state.Position // of the newest file that was read
}

// changes holds the changes made in one part of a history.
type changes struct {
	carryover.Step
	base   *control           // the last known state before the changes, or nil
	users  []state.AuthChange // changes that remove access
	access accessStep
	agents []agentRow

	after      *control      // the state after the changes, if they are certain
	assumedCAs carryover.CAs // otherwise, the requested writes to the rows of CAs
}

// newCarryover returns the collector for the state described by l, which is being restored into e. The
// engine must have reached the restore point before the first call to addEntry, addState or
// nextHistory.
func newCarryover(e *storage.Engine, l *Loaded) *Carryover {
	return &Carryover{loaded: l, restored: e, last: l.Info.Index, seen: map[state.Proposal]bool{}}
}

// applied records that the entry at index has been fully applied to the restored state.
func (l *Carryover) applied(index uint64) {
	if l != nil {
		l.last = index
	}
}

// reached records the position of the newest file that was read from the current history.
func (l *Carryover) reached(p state.Position) {
	if l != nil {
		l.end = p
	}
}

// addEntry processes a log entry after the restore point. Entries may be repeated or missing.
func (l *Carryover) addEntry(e backupfile.Entry) error {
	if l == nil || e.Index <= l.last {
		return nil
	}
	var batch state.Batch
	if len(e.Data) > 0 {
		var err error
		if batch, err = state.DecodeBatch(e.Data); err != nil {
			return err // the next entry detects the gap
		}
	}
	if e.Index != l.last+1 {
		if err := l.beginGap(); err != nil {
			return err
		}
	}
	l.last = e.Index
	calls := controlCalls(batch)
	if len(calls) == 0 && e.Conf == nil {
		return nil
	}
	if len(calls) > 0 {
		if l.seen[batch.Proposal] {
			return nil // the cluster ignored this copy
		}
		l.seen[batch.Proposal] = true
	}
	if !l.gap {
		done, err := l.replay(e, batch, calls)
		if done {
			return nil
		}
		if err := errors.Join(err, l.beginGap()); err != nil {
			return err
		}
	}
	return l.assume(calls, batch.Time)
}

// replay applies an entry to the shadow. It returns false without applying anything if the entry
// does not match the shadow's state.
func (l *Carryover) replay(e backupfile.Entry, batch state.Batch, calls []state.Call) (bool, error) {
	if l.shadow == nil {
		if err := l.startFromRestored(); err != nil {
			return false, err
		}
		m, err := l.openShadow(func(to *storage.Engine) error { return state.CopyControl(l.restored, to) })
		if err != nil {
			return false, err
		}
		l.shadow, l.copied = m, m.Space(mvcc.SpaceCA).Revision()
	}
	if l.concurrent && batch.Time > l.inUseUntil {
		if err := l.compare(l.shadow); err != nil {
			return false, err
		}
		l.concurrent = false
	}
	next := state.Entry{Index: l.shadow.Applied() + 1, Term: e.Term, Conf: e.Conf}
	if len(calls) > 0 {
		if fits, err := l.matchesShadow(calls); !fits || err != nil {
			return false, err
		}
		var err error
		if next.Data, err = state.EncodeBatch(batch.Proposal, calls); err != nil {
			return false, err
		}
		state.StampBatch(next.Data, batch.Time)
	}
	_, err := l.shadow.Apply([]state.Entry{next})
	return err == nil, err
}

// matchesShadow reports whether every row version referenced by the conditions of calls has existed
// in the shadow. A false result means that the shadow has diverged from the cluster's history and
// would reject transactions that actually succeeded. The shadow can diverge if the files were
// written by a release without history digests.
func (l *Carryover) matchesShadow(calls []state.Call) (bool, error) {
	for _, call := range calls {
		txn, ok := call.Request.(*state.Txn)
		if !ok || txn.Space != mvcc.SpaceCA {
			continue
		}
		for _, c := range txn.Compare {
			if c.Target != state.CompareMod || c.Result != state.CompareEqual || c.Number <= 0 {
				continue
			}
			q := mvcc.Query{Span: c.Span, Revision: c.Number, Limit: 1, KeysOnly: true, NoCount: true}
			page, err := l.shadow.Space(mvcc.SpaceCA).Read(l.shadow.Engine(), q)
			switch {
			case errors.Is(err, mvcc.ErrCompacted):
			case errors.Is(err, mvcc.ErrFutureRevision):
				return false, nil
			case err != nil || len(page.KVs) == 0 || page.KVs[0].ModRevision != c.Number:
				return false, err
			}
		}
	}
	return true, nil
}

// addState processes a later full backup. It discards the data unless the stream ends with io.EOF.
func (l *Carryover) addState(r io.Reader) error {
	m, err := l.openShadow(func(to *storage.Engine) error {
		if _, err := state.ReadControl(r, to); err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, r)
		return err
	})
	if err != nil {
		return err
	}
	if !l.gap && m.Applied() < l.last { // the replayed log is already ahead of this backup
		return closeShadow(m)
	}
	if m.Applied() < l.last || l.known == nil {
		l.keepAssumed()
	}
	if l.other && l.known == nil {
		err = l.startFrom(m)
	} else {
		err = l.startFromRestored()
	}
	if err != nil {
		return errors.Join(err, closeShadow(m))
	}
	l.assumed = changes{} // m shows which of the assumed changes took effect
	err = closeShadow(l.shadow)
	l.shadow, l.copied, l.last, l.gap = m, 0, m.Applied(), false
	return err
}

// nextHistory signals that the following files do not continue the files that were read.
func (l *Carryover) nextHistory() {
	if l == nil {
		return
	}
	l.failed = errors.Join(l.failed, l.beginGap())
	l.keepAssumed()
	if !l.other {
		l.failed = errors.Join(l.failed, l.startFromRestored())
	}
	if l.known != nil {
		l.inUseUntil = max(l.inUseUntil, l.first.inUseUntil, l.known.inUseUntil)
	}
	clear(l.seen)
	l.histories = append(l.histories, l.history)
	l.last, l.other, l.history = 0, true, history{}
}

// finish releases the resources used for reading. No files can be added afterwards.
func (l *Carryover) finish() error {
	l.nextHistory()
	return l.failed
}

func (l *Carryover) keepAssumed() {
	if l.steps, l.assumed = append(l.steps, l.assumed), (changes{}); l.other && l.first == nil {
		l.early, l.steps = append(l.early, l.steps...), nil
	}
}

func (l *Carryover) openShadow(fill func(*storage.Engine) error) (*state.Machine, error) {
	o, err := l.loaded.Options()
	if err != nil {
		return nil, err
	}
	e, err := storage.OpenInMemory(storage.Options{Split: mvcc.Split, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return nil, err
	}
	var m *state.Machine
	if err = fill(e); err == nil {
		m, err = state.Open(e, o)
	}
	if err != nil {
		return nil, errors.Join(err, e.Close())
	}
	return m, nil
}

func closeShadow(m *state.Machine) error {
	if m == nil {
		return nil
	}
	return errors.Join(m.Close(), m.Engine().Close())
}

// startFromRestored uses the restored state as the baseline, unless a baseline is already set.
func (l *Carryover) startFromRestored() error {
	if l.known != nil {
		return nil
	}
	m, err := state.Open(l.restored, state.Options{})
	if err != nil {
		return err
	}
	return errors.Join(l.startFrom(m), m.Close())
}

// startFrom makes m the baseline of the current history.
func (l *Carryover) startFrom(m *state.Machine) (err error) {
	if l.first, err = readControl(m); err != nil {
		return err
	}
	l.known, l.late = l.first, l.first.time >= l.inUseUntil
	l.concurrent = !l.late
	if l.ancestors, err = readAncestors(m); err != nil {
		return err
	}
	for _, h := range slices.Backward(l.histories) {
		if h.known != nil && h.known.cluster == l.first.cluster {
			l.continues, err = m.Contains(h.end)
			break
		}
	}
	return err
}

// beginGap records the changes in the shadow and then discards the shadow.
func (l *Carryover) beginGap() error {
	m := l.shadow
	if l.shadow, l.gap = nil, true; m == nil {
		return nil
	}
	return errors.Join(l.compare(m), closeShadow(m))
}

// compare records the differences between m and the last known state.
func (l *Carryover) compare(m *state.Machine) error {
	restored, err := mvcc.OpenSpace(l.restored, mvcc.SpaceCA)
	if err != nil {
		return err
	}
	after, err := readControl(m)
	if err != nil {
		return err
	}
	found := l.known.changesUntil(after)
	err = caspace.ScanState(m, storage.Span{Start: []byte{0}}, func(kv *mvcc.KV) error {
		key := string(kv.Key)
		if kind := kindOf(key); kind.merge == nil || kind.tracked || kv.ModRevision <= l.copied {
			return nil
		}
		have, err := readRow(restored, l.restored, key)
		if err == nil && (have == nil || !bytes.Equal(have, kv.Value)) {
			found.Rows = append(found.Rows, carryover.Change{Key: key, After: cloneNonNil(kv.Value)})
		}
		return err
	})
	if err != nil {
		return err
	}
	slices.SortFunc(found.Rows, func(a, b carryover.Change) int { return strings.Compare(a.Key, b.Key) })
	if found.agents, err = readAgentRows(m, l.other); err != nil {
		return err
	}
	found.Concurrent = l.concurrent
	l.steps, l.known = append(l.steps, found), after
	return nil
}

// assume records the changes that calls would make if they succeeded. now is the time of their
// entry.
func (l *Carryover) assume(calls []state.Call, now int64) error {
	if !l.other {
		l.failed = errors.Join(l.failed, l.startFromRestored())
	}
	if l.failed != nil {
		return l.failed
	}
	found := &l.assumed
	found.base, found.Concurrent = l.known, found.Concurrent || len(calls) > 0 && now < l.inUseUntil
	for _, c := range calls {
		var ops []state.Op
		var acls *access.Change
		switch r := c.Request.(type) {
		case *state.AuthChange:
			own := *r // copy, to avoid retaining the entry's memory
			own.Hash, own.Permission.Span = bytes.Clone(r.Hash), cloneSpan(r.Permission.Span)
			found.users = append(found.users, own)
		case *state.AccessChange:
			acls = &r.Change
		case *state.ConsulRestore:
			acls = r.ACLs
		case *state.Put:
			if r.Space == mvcc.SpaceCA {
				ops = []state.Op{{Put: r}}
			}
		case *state.Delete:
			ops = []state.Op{{Delete: r}}
		case *state.Txn:
			if r.Space == mvcc.SpaceCA {
				ops = r.Success
			}
			if r.Space == mvcc.SpaceSystem {
				l.assumeAgentRows(r)
			}
		}
		for _, op := range ops {
			l.assumeOp(found, op)
		}
		if acls != nil {
			l.assumeAccess(acls, now)
		}
	}
	return nil
}

func (l *Carryover) assumeOp(found *changes, op state.Op) {
	switch {
	case op.Put != nil:
		key := string(op.Put.Key)
		found.assumeCARow(key, cloneNonNil(op.Put.Value))
		if kindOf(key).merge != nil {
			found.Rows = append(found.Rows, carryover.Change{Key: key, Before: l.known.row(key), After: cloneNonNil(op.Put.Value)})
		}
	case op.Delete != nil && op.Delete.Span.SingleKey(): // no tracked kind is deleted by range
		key := string(op.Delete.Span.Start)
		found.assumeCARow(key, nil)
		if kindOf(key).tracked {
			found.Rows = append(found.Rows, carryover.Change{Key: key, Before: l.known.row(key)})
		}
	}
}

func cloneSpan(s storage.Span) storage.Span {
	return storage.Span{Start: bytes.Clone(s.Start), End: bytes.Clone(s.End)}
}

// cloneNonNil returns a copy of value that is non-nil even if value is empty.
func cloneNonNil(value []byte) []byte { return append([]byte{}, value...) }

// readRow returns the value of a row, or nil if the row does not exist.
func readRow(space *mvcc.Space, e *storage.Engine, key string) ([]byte, error) {
	page, err := space.Read(e, mvcc.Query{Span: storage.KeySpan([]byte(key)), Limit: 1, NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return cloneNonNil(page.KVs[0].Value), nil
}
