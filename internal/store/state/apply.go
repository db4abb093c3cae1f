package state

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// application holds the state of one Apply call: the storage batch being built and the pending
// version of the machine's metadata.
type application struct {
	m     *Machine
	batch *storage.Batch
	out   *Outcome

	clock   appliedRow
	writers [mvcc.SpaceSystem + 1]*mvcc.Writer

	auth         *AuthView
	authOwned    bool
	access       *access.View
	cluster      *clusterView
	clusterOwned bool
	alarmed      [AlarmCorrupt + 1]bool // whether an alarm of each kind is raised

	index   uint64
	revoked []int8 // indexed like the batch's principals; 0 is unchecked, 1 is valid, -1 is revoked
	recheck bool   // a row of SpaceCA was written since revoked was filled
	puts    []PutResult

	lastMark int64 // the row in tableLastMark; 0 until it has been read

	encryption        *Encryption       // configuration at this log position; outdated if encryptionChanged is set
	encryptionChanged bool              // the configuration's rows or the members have changed
	encryptionOwned   bool              // encryption was loaded by this Apply and is not published yet
	who               *policy.Principal // caller of the request being applied
	remaining         int               // requests left in the batch, including the current request
	read              int64             // total size of the results of the entry's transactions

	current      *Entry          // entry being applied
	commandIndex int             // index of the current command in the entry, or noCommand
	knownPanics  []*commandPanic // commands in the entry that are known to panic and must be rejected
	refusals     Refusals
	stored       bool // the batch has been passed to storage
}

// Apply applies entries in order, skipping those that have already been applied. An error means
// that this member cannot continue: storage failed, or an entry is missing, was written by a newer
// build, or cannot be applied (see UnappliableError). Some of the preceding entries may have been
// applied.
func (m *Machine) Apply(entries []Entry) (*Outcome, error) {
	if m.broken != nil {
		return nil, m.broken
	}
	out := &Outcome{Batches: make([]AppliedBatch, 0, len(entries))}
	if err := m.applyAll(entries, out); err != nil {
		m.broken = fmt.Errorf("%w: %w", ErrBroken, err)
		return nil, err
	}
	return out, nil
}

// newApplication starts a storage batch. Its results and effects are appended to out.
func (m *Machine) newApplication(out *Outcome) *application {
	// gofail: var beforeStartDBTxn struct{}
	m.batch.Reset()
	// gofail: var afterStartDBTxn struct{}
	a := &application{
		m: m, batch: m.batch, clock: m.clock, auth: m.auth.Load(), access: m.access.Load(), cluster: m.cluster.Load(),
		encryption: m.encryption.Load(), refusals: *m.refusals.Load(), out: out, commandIndex: noCommand,
	}
	a.updateAlarmed()
	return a
}

// abandon discards the writers' changes. Creating a new writer for a space replaces the previous
// writer.
func (a *application) abandon() {
	for id, w := range a.writers {
		if w != nil {
			a.m.spaces[id].NewWriter(a.m.engine, a.batch)
		}
	}
}

func (a *application) run(entries []Entry) error {
	for i := range entries {
		e := &entries[i]
		if e.Index <= a.clock.Index {
			continue
		}
		if e.Index != a.clock.Index+1 {
			return fmt.Errorf("%w: entry %d follows entry %d", ErrGap, e.Index, a.clock.Index)
		}
		a.index, a.current = e.Index, e
		var err error
		switch {
		case e.Index == a.m.skip.Index:
			err = a.skip(e)
		case e.Conf != nil:
			err = a.conf(e)
		case len(e.Data) > 0:
			err = a.entry(e)
		}
		if errors.Is(err, ErrDecode) {
			return cannotApply(e.ID(), err)
		}
		if err != nil {
			return fmt.Errorf("state: entry %d: %w", e.Index, err)
		}
		a.advance(e)
	}
	return a.commit()
}

// commit stores the changes to the spaces and to the machine's metadata, and makes them visible to
// readers.
func (a *application) commit() error {
	m := a.m
	if _, err := a.activeEncryption(); err != nil {
		return err
	}
	for id, w := range a.writers {
		if w == nil {
			continue
		}
		events, err := w.Finish()
		if err != nil {
			return fmt.Errorf("state: space %d: %w", id, err)
		}
		if len(events) == 0 {
			continue
		}
		if a.out.Events == nil {
			a.out.Events = make(map[mvcc.SpaceID][]mvcc.RevisionEvents, 1)
		}
		a.out.Events[mvcc.SpaceID(id)] = append(a.out.Events[mvcc.SpaceID(id)], events...)
		switch mvcc.SpaceID(id) {
		case mvcc.SpaceCA:
			a.revocations(events)
		case mvcc.SpaceCatalog:
			if err := a.sessions(events); err != nil {
				return err
			}
		}
	}
	a.out.Applied, a.out.Time = a.clock.Index, a.clock.time
	if a.clock == m.clock {
		return nil
	}
	m.windows.write(a.batch)
	a.stored = true
	var row [48]byte
	if faultinject.SplitBatch.Planted() {
		if err := m.applyIndexSeparately(a.clock.append(row[:0])); err != nil {
			return err
		}
	}
	// gofail: var commitBeforePreCommitHook struct{}
	a.batch.Set(appliedKey(), a.clock.append(row[:0]))
	// gofail: var commitAfterPreCommitHook struct{}
	if len(a.out.Effects.Compacted) > 0 {
		// gofail: var compactBeforeCommitScheduledCompact struct{}
	}
	// gofail: var beforeCommit struct{}
	if err := m.engine.Apply(a.batch); err != nil {
		return err
	}
	// gofail: var afterCommit struct{}
	if len(a.out.Effects.Compacted) > 0 {
		// gofail: var compactAfterCommitScheduledCompact struct{}
	}
	if a.encryptionOwned {
		m.encryption.Store(a.encryption) // publish the configuration before any value encrypted with it can be read
	}
	// gofail: var beforeWritebackBuf struct{}
	for id, w := range a.writers {
		if w != nil {
			m.spaces[id].Publish(w)
		}
	}
	// gofail: var afterWritebackBuf struct{}
	m.fitCache()
	m.clock = a.clock
	if a.authOwned {
		m.auth.Store(a.auth)
	}
	if a.access != m.access.Load() {
		m.access.Store(a.access)
	}
	if a.clusterOwned {
		m.cluster.Store(a.cluster)
	}
	if a.refusals != *m.refusals.Load() {
		m.refusals.Store(&a.refusals)
	}
	m.time.Store(a.clock.time)
	m.applied.Store(a.clock.Index)
	return a.finishSkip()
}

// applyIndexSeparately implements the injected bug faultinject.SplitBatch. It writes the applied
// index before the corresponding rows, and sometimes flushes in between.
func (m *Machine) applyIndexSeparately(row []byte) error {
	b := m.engine.NewBatch()
	b.Set(appliedKey(), row)
	if err := m.engine.Apply(b); err != nil || m.applied.Load()%8 != 0 {
		return err
	}
	return m.engine.Flush()
}

const (
	importPrefix        = "import/" // prefix of the row that every CA import transaction writes
	bulkImportThreshold = 10        // an import transaction with up to this many revocations is reported normally
)

// revocations reports the certificates whose revocation records the events write or delete.
func (a *application) revocations(events []mvcc.RevisionEvents) {
	for i := range events {
		before, imported := len(a.out.Effects.Revoked), false
		for j := range events[i].Events {
			e := &events[i].Events[j]
			cert, ok := RevokedCertificate(e.KV.Key)
			switch {
			case !ok:
				imported = imported || bytes.HasPrefix(e.KV.Key, []byte(importPrefix))
			case e.Type == mvcc.EventPut:
				a.out.Effects.Revoked = append(a.out.Effects.Revoked, cert)
			default:
				a.out.Effects.Unrevoked = append(a.out.Effects.Unrevoked, cert)
			}
		}
		if certs := a.out.Effects.Revoked[before:]; imported && len(certs) > bulkImportThreshold {
			if a.out.Effects.Imported == nil {
				a.out.Effects.Imported = map[policy.Certificate]bool{}
			}
			for _, cert := range certs {
				a.out.Effects.Imported[cert] = true
			}
		}
	}
}

// writer returns the writer of a space. Validation has checked that the space exists.
func (a *application) writer(id mvcc.SpaceID) *mvcc.Writer {
	if a.writers[id] == nil {
		a.writers[id] = a.m.spaces[id].NewWriter(a.m.engine, a.batch)
	}
	if a.cluster.level >= LargeValueLevel {
		a.writers[id].UseLargeRows()
	}
	return a.writers[id]
}

// entry applies an entry that contains a batch.
func (a *application) entry(e *Entry) error {
	batch, err := DecodeBatch(e.Data)
	if err != nil {
		return err
	}
	if err := a.markTime(batch.Time); err != nil {
		return err
	}
	a.clock.time = max(a.clock.time, batch.Time)
	if !a.admit(batch.Proposal) {
		return nil
	}
	a.prefetch(batch.Calls)
	results := make([]Result, len(batch.Calls))
	a.revoked = append(a.revoked[:0], make([]int8, len(batch.Principals))...)
	a.recheck, a.read = false, 0
	for i := range batch.Calls {
		c := &batch.Calls[i]
		a.remaining, a.commandIndex = len(batch.Calls)-i, i
		if s := a.knownPanic(); s != nil {
			results[i].Err = a.refuse(s.message, s.stack)
			continue
		}
		value, f, err := a.call(&batch.Principals[c.Who], c)
		if err != nil {
			return err
		}
		if f != nil {
			results[i].Err = f
		} else {
			results[i].Value = value
		}
	}
	a.commandIndex = noCommand
	a.out.Batches = append(a.out.Batches, AppliedBatch{Index: e.Index, Proposal: batch.Proposal, Results: results})
	return nil
}

// admit reports whether a proposal should be applied. Duplicate proposals and proposals from
// removed members are not applied.
func (a *application) admit(p Proposal) bool {
	if _, removed := slices.BinarySearch(a.cluster.removed, p.Member); removed {
		return false
	}
	return a.m.windows.admit(p, a.index, a.batch)
}

// call applies one request. It checks permissions, validity and free space before it evaluates the
// request against the state.
func (a *application) call(who *policy.Principal, c *BatchCall) (any, *fault.Error, error) {
	if f, err := a.checkRevoked(who, c.Who); f != nil || err != nil {
		return nil, f, err
	}
	if c.Request.level() > a.cluster.level {
		return nil, ErrFeatureLevel, nil
	}
	authz := a.authorizer()
	if f, err := authz.request(who, c.Request); f != nil || err != nil {
		return nil, f, err
	}
	if f := c.Request.validate(); f != nil {
		return nil, f, nil
	}
	if f := cmp.Or(a.checkReadOnly(c.Request), a.checkAlarms(c.Request)); f != nil {
		return nil, f, nil
	}
	if f, err := a.checkEncryption(c.Request); f != nil || err != nil {
		return nil, f, err
	}
	if a.matchesFixedPanic(c.Request) {
		return nil, a.refuse("a bug that is fixed in this build", nil), nil
	}
	a.who = who
	return c.Request.apply(a)
}

func (a *application) eachLeaseKey(id int64, f func(key []byte) error) error {
	return a.writer(mvcc.SpaceEtcd).EachLeaseKey(id, f)
}

// checkRevoked rejects a principal whose certificate was revoked earlier in the log. The check
// requires one read per principal in a batch, unless the batch writes to SpaceCA.
func (a *application) checkRevoked(who *policy.Principal, principalIndex int) (*fault.Error, error) {
	if !a.m.revoked {
		return nil, nil
	}
	cert, ok := who.Certificate()
	if !ok {
		return nil, nil
	}
	if a.recheck {
		clear(a.revoked)
		a.recheck = false
	}
	if a.revoked[principalIndex] == 0 {
		found, err := a.isRevoked(cert)
		if err != nil {
			return nil, err
		}
		a.revoked[principalIndex] = 1
		if found {
			a.revoked[principalIndex] = -1
		}
	}
	if a.revoked[principalIndex] < 0 {
		return ErrRevoked, nil
	}
	return nil, nil
}

func (a *application) isRevoked(cert policy.Certificate) (bool, error) {
	if w := a.writers[mvcc.SpaceCA]; w != nil {
		_, ok, err := w.Get(RevokedKey(cert), false)
		return ok, err
	}
	return a.m.exists(RevokedKey(cert))
}

// wrote is called for each key written to a space, before the key appears in the batch's events.
func (a *application) wrote(space mvcc.SpaceID, key []byte) {
	a.changed(key)
	if space != mvcc.SpaceCA {
		return
	}
	a.recheck = true
	if key == nil || isEncryptionKey(key) {
		a.encryptionChanged = true
	}
	if _, ok := RevokedCertificate(key); ok {
		a.m.revoked = true
	}
}

// refusal distinguishes a deterministic mvcc error, which rejects the request, from a storage
// failure.
func refusal(err error) (*fault.Error, error) {
	for _, f := range [...]*fault.Error{
		mvcc.ErrCompacted, mvcc.ErrFutureRevision, mvcc.ErrLeaseNotFound, mvcc.ErrLeaseExists, mvcc.ErrKeyNotFound,
	} {
		if errors.Is(err, f) {
			return f, nil
		}
	}
	return nil, err
}
