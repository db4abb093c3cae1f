package restore

import (
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// player applies log entries up to the target, and passes the remaining entries of that file to
// Loaded.Carryover. Without a state machine, it only decodes the entries and takes revisions from the
// file headers.
type player struct {
	o *Options
	l *Loaded
	m *state.Machine // nil when only verifying
	// rows receives the writes when only verifying. It may be nil.
	rows *mvcc.Picker

	at   state.Position // end of the last file that was replayed
	past bool           // the target has been passed
	seq  uint64
}

func newPlayer(o *Options, l *Loaded, m *state.Machine) *player {
	return &player{o: o, l: l, m: m, at: positionOf(l.Info)}
}

func positionOf(i backupfile.Info) state.Position {
	return state.Position{Index: i.Index, Term: i.Term, Digest: i.Digest, Origin: i.Origin}
}

// checkContinuity returns an error unless the file in follows on from the entries replayed so far.
func (p *player) checkContinuity(in increment) error {
	end := p.at
	for _, e := range in.entries[p.at.Index-in.info.From:] {
		end = end.Next(state.Entry(e))
	}
	// A file written from the backlog of an upgrade may have no digest, even though an earlier full
	// backup has one.
	if end.Digest != 0 && in.info.Digest != 0 && end.Digest != in.info.Digest {
		return backupfile.ErrCorrupt.WithHint("the file belongs to a different history of the cluster than the preceding files")
	}
	return nil
}

func (p *player) playFile(in increment) error {
	p.l.addCode(in)
	if _, err := p.l.AddSecrets(in.secrets); err != nil {
		return err
	}
	for _, e := range in.entries[p.at.Index-in.info.From:] {
		if err := p.play(e); err != nil {
			return err
		}
	}
	p.at = positionOf(in.info)
	p.l.Files++
	p.l.record(in.info)
	switch revision := in.info.Revision; {
	case p.m != nil:
		p.l.Revision = p.revision()
	case p.o.Revision != 0 && max(revision, p.l.Revision) >= p.o.Revision:
		p.l.Revision, p.l.RevisionUnknown, p.past = p.o.Revision, false, true
	case p.past: // the target lies within the file
		p.l.RevisionUnknown = revision != p.l.Revision
	default:
		p.l.Revision, p.l.RevisionUnknown = max(revision, p.l.Revision), revision == 0
	}
	return nil
}

func (p *player) play(e backupfile.Entry) error {
	if !p.past {
		var batch state.Batch
		if len(e.Data) > 0 {
			var err error
			if batch, err = state.DecodeBatch(e.Data); err != nil {
				return err
			}
		}
		switch {
		case !p.o.Time.IsZero() && batch.Time > p.o.Time.UnixMilli():
			p.past = true
		case p.m != nil && p.jumpsOverTarget(batch):
			return ErrNothing.WithHint("a forced recovery has skipped revision %d; the last revision before it is %d", p.o.Revision, p.revision())
		case p.m != nil && p.o.Revision != 0 && p.revision()+revisions(batch) > p.o.Revision:
			return p.applyUpToRevision(e, batch)
		default:
			if batch.Time != 0 {
				p.l.Time = time.UnixMilli(batch.Time).UTC()
			}
			if p.m == nil {
				p.pick(batch)
				return nil
			}
			p.l.Carryover.applied(e.Index)
			return p.apply(e.Data, e.Conf, e.Term)
		}
	}
	return p.l.Carryover.addEntry(e)
}

// pick passes the writes of a batch to p.rows. Without the state, it must assume that every
// transaction has succeeded.
func (p *player) pick(batch state.Batch) {
	if p.rows == nil {
		return
	}
	for _, c := range batch.Calls {
		var ops []state.Op
		switch r := c.Request.(type) {
		case *state.Put:
			ops = []state.Op{{Put: r}}
		case *state.Delete:
			ops = []state.Op{{Delete: r}}
		case *state.Txn:
			ops = r.Success
		}
		for _, op := range ops {
			if op.Put != nil {
				p.rows.Set(state.SpaceOf(c.Request), op.Put.Key, op.Put.Value)
			} else if op.Delete != nil && op.Delete.Span.SingleKey() {
				p.rows.Set(state.SpaceOf(c.Request), op.Delete.Span.Start, nil)
			}
		}
	}
}

func (p *player) revision() int64 { return p.m.Space(mvcc.SpaceEtcd).Revision() }

// jumpsOverTarget reports whether a batch moves the revision from below the target to above it. If the
// target ever existed, it was among the writes that the forced recovery lost.
func (p *player) jumpsOverTarget(b state.Batch) bool {
	for _, c := range b.Calls {
		if r, ok := c.Request.(*state.AdvanceRevisions); ok {
			return p.revision() < p.o.Revision && p.o.Revision < state.UnusedRevision(p.revision(), r.Time)
		}
	}
	return false
}

// revisions returns the maximum number of revisions that a batch can create.
func revisions(b state.Batch) int64 {
	n := int64(len(b.Calls))
	for _, c := range b.Calls {
		if r, ok := c.Request.(*state.LeaseRevoke); ok {
			n += int64(len(r.IDs))
		}
	}
	return n
}

func (p *player) apply(data, conf []byte, term uint64) error {
	_, err := p.m.Apply([]state.Entry{{Index: p.m.Applied() + 1, Term: term, Data: data, Conf: conf}})
	return err
}

// applyUpToRevision applies the requests of an entry one at a time, up to the target revision.
func (p *player) applyUpToRevision(e backupfile.Entry, batch state.Batch) error {
	if p.revision() >= p.o.Revision {
		p.past = true
		return p.l.Carryover.addEntry(e)
	}
	if admitted, err := p.admit(batch, e.Term); !admitted {
		p.l.Carryover.applied(e.Index)
		return err
	}
	batch.Calls = splitExpirations(batch.Calls)
	for i, c := range batch.Calls {
		if p.revision() >= p.o.Revision {
			p.past = true
			rest, err := p.encode(batch, batch.Calls[i:])
			if err != nil {
				return err
			}
			return p.l.Carryover.addEntry(backupfile.Entry{Index: e.Index, Term: e.Term, Data: rest})
		}
		one, err := p.encode(batch, []state.BatchCall{c})
		if err != nil {
			return err
		}
		if err := p.apply(one, nil, e.Term); err != nil {
			return err
		}
		p.l.Time = time.UnixMilli(batch.Time).UTC()
	}
	p.l.Carryover.applied(e.Index)
	return nil
}

// splitExpirations returns equivalent calls that create at most one revision each.
func splitExpirations(calls []state.BatchCall) (split []state.BatchCall) {
	for _, c := range calls {
		r, ok := c.Request.(*state.LeaseRevoke)
		if !ok || !r.Expired { // a client revokes one lease at a time
			split = append(split, c)
			continue
		}
		for _, id := range r.IDs {
			c.Request = &state.LeaseRevoke{IDs: []int64{id}, Expired: true}
			split = append(split, c)
		}
	}
	return split
}

// admit applies a batch without its requests, and reports whether the state machine accepts the
// batch's ID. The log can contain a batch twice, and the parts from encode have IDs of their own.
func (p *player) admit(batch state.Batch, term uint64) (bool, error) {
	data, err := state.EncodeBatch(batch.Proposal, nil)
	if err != nil {
		return false, err
	}
	out, err := p.m.Apply([]state.Entry{{Index: p.m.Applied() + 1, Term: term, Data: data}})
	return err == nil && len(out.Batches) > 0, err
}

// encode encodes a subset of the calls of a batch as a separate batch.
func (p *player) encode(of state.Batch, calls []state.BatchCall) ([]byte, error) {
	p.seq++
	list := make([]state.Call, len(calls))
	for i, c := range calls {
		list[i] = state.Call{Who: of.Principals[c.Who], Request: c.Request}
	}
	data, err := state.EncodeBatch(state.Proposal{Member: of.Proposal.Member, Boot: ^of.Proposal.Boot, Seq: p.seq}, list)
	if err == nil {
		state.StampBatch(data, of.Time)
	}
	return data, err
}
