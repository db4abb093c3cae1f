package core

import (
	"bytes"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// dataAudit records reads, writes and watches of the keys that match Options.AuditPrefixes.
//
// The revision is part of an event's subject, because earlier releases reject an audit log whose
// events have an unknown field.
type dataAudit struct {
	trail *auditTrail
	boot  uint64         // see state.Proposal
	spans []storage.Span // one for each prefix
}

// maxImpliedKeys is the number of events for keys that a request changes or lists without naming
// them, such as the keys of a lease. The rest is summarized.
const maxImpliedKeys = 100

func (d *dataAudit) enabled() bool { return len(d.spans) > 0 }

func (d *dataAudit) covers(e mvcc.Event) bool { return d.coversKey(e.KV.Key) }

func (d *dataAudit) coversKey(key []byte) bool {
	return slices.ContainsFunc(d.spans, func(s storage.Span) bool { return s.Contains(key) })
}

// note records an event whose subject ends with suffix, even if the keys are truncated.
func (d *dataAudit) note(who policy.Principal, action, keys, suffix string) {
	e := d.trail.event(who, action, keys, outcomeDone)
	e.Subject += suffix
	d.trail.audit.Note(e)
}

// atRevision returns the suffix for a revision, which is 0 if it is unknown.
func atRevision(revision int64) string {
	if revision == 0 {
		return ""
	}
	return fmt.Sprintf(" at revision %d", revision)
}

func (d *dataAudit) noteSpan(who policy.Principal, action string, span storage.Span, revision int64) {
	if !slices.ContainsFunc(d.spans, span.Overlaps) {
		return
	}
	keys := fmt.Sprintf("%q", span.Start)
	if !span.SingleKey() {
		keys += fmt.Sprintf(" to %q", span.End)
	}
	d.note(who, action, keys, atRevision(revision))
}

func (d *dataAudit) noteRange(who policy.Principal, space mvcc.SpaceID, span storage.Span, revision int64) {
	switch space {
	case mvcc.SpaceEtcd:
		d.noteSpan(who, "range", span, revision)
	case mvcc.SpaceConsulKV:
		d.noteSpan(who, actionConsulRead, span, revision)
	}
}

// revisionRead returns the revision that q has read while the store was at the revision current.
func revisionRead(q *mvcc.Query, current int64) int64 {
	if q.Revision > 0 {
		return q.Revision
	}
	return current
}

func (d *dataAudit) noteWatch(who policy.Principal, span storage.Span, from int64) {
	d.noteSpan(who, "watch", span, from)
}

// noteApplied records the requests that this member has proposed since it started. It runs in the
// applier, so it also records a request whose caller has stopped waiting.
func (d *dataAudit) noteApplied(entries []state.Entry, out *state.Outcome) {
	if !d.enabled() {
		return
	}
	for _, applied := range out.Batches {
		if applied.Proposal.Member != d.trail.member || applied.Proposal.Boot != d.boot {
			continue
		}
		batch, err := state.DecodeBatch(entries[applied.Index-entries[0].Index].Data)
		if err != nil {
			d.trail.log.Error("failed to decode an applied entry for the audit log", "error", err)
			continue
		}
		for i, c := range batch.Calls {
			d.noteCall(batch.Principals[c.Who], c.Request, applied.Results[i].Value, out)
		}
	}
}

// noteCall records what a request has done. The result is nil if the request was rejected. No other
// command writes etcd keys (see TestKeysOfClients in package state).
func (d *dataAudit) noteCall(who policy.Principal, r state.Request, result any, out *state.Outcome) {
	if e, ok := r.(*state.Encrypted); ok {
		r = e.Request
	}
	space := state.SpaceOf(r)
	if result == nil || space != mvcc.SpaceEtcd && space != mvcc.SpaceConsulKV {
		return
	}
	changes := changeLog(out.Events[space])
	switch r := r.(type) {
	case *state.Put:
		d.noteSpan(who, "put", storage.KeySpan(r.Key), result.(*state.PutResult).Revision)
	case *state.Delete:
		if res := result.(*state.DeleteResult); res.Deleted > 0 && slices.ContainsFunc(changes.at(res.Revision), d.covers) {
			d.noteSpan(who, "delete", r.Span, res.Revision)
		}
	case *state.Txn:
		res := result.(*state.TxnResult)
		d.noteTxn(who, r, res, res.Revision, changes.at(res.Revision))
	case *state.LeaseRevoke:
		cause, res := "lease revoke", result.(*state.RevokeResult)
		if r.Expired {
			cause = "lease expiry"
		}
		d.noteChanges(who, cause, changes.last(res.Keys, res.Revision), nil)
	case *state.ConsulTxn:
		d.noteConsulTxn(who, r.Ops, result.(*catalog.Outcome), changes)
	}
}

// noteTxn records the comparisons of t and the operations of the branch that ran. events holds the
// changes of the revision in the order of the operations; noteTxn returns those that follow t.
func (d *dataAudit) noteTxn(who policy.Principal, t *state.Txn, res *state.TxnResult, revision int64, events []mvcc.Event) []mvcc.Event {
	for i := range t.Compare {
		d.noteSpan(who, "range", t.Compare[i].Span, revision)
	}
	ops := t.Failure
	if res.Succeeded {
		ops = t.Success
	}
	for i, op := range ops {
		var changed []mvcc.Event
		switch r := res.Results[i]; {
		case op.Range != nil:
			d.noteSpan(who, "txn range", spanRead(op.Range, r.Range), revisionRead(op.Range, revision))
		case op.Put != nil:
			_, events = cutEvents(events, 1)
			d.noteSpan(who, "txn put", storage.KeySpan(op.Put.Key), revision)
		case op.Delete != nil:
			if changed, events = cutEvents(events, r.Delete.Deleted); slices.ContainsFunc(changed, d.covers) {
				d.noteSpan(who, "txn delete", op.Delete.Span, revision)
			}
		case op.Txn != nil:
			events = d.noteTxn(who, op.Txn, r.Txn, revision, events)
		}
	}
	return events
}

func cutEvents(events []mvcc.Event, n int64) (first, rest []mvcc.Event) {
	n = min(n, int64(len(events)))
	return events[:n], events[n:]
}

// noteConsulTxn records the single keys that a batch has read and the KV entries that it has changed.
// A batch without KV writes changes entries only by ending sessions.
func (d *dataAudit) noteConsulTxn(who policy.Principal, ops []catalog.Op, out *catalog.Outcome, changes changeLog) {
	if len(out.Failures) > 0 {
		return
	}
	cause, named := "session end", map[string]bool{}
	for _, op := range ops {
		switch {
		case op.Pair == nil:
		case op.Verb.Writes():
			cause, named[op.Pair.Key] = "consul kv", true
		case op.Verb == catalog.KVGetTree:
			// The result is not filtered yet; see noteTrees.
		default:
			d.noteRange(who, mvcc.SpaceConsulKV, storage.KeySpan([]byte(op.Pair.Key)), out.KVAfter)
		}
	}
	d.noteChanges(who, cause, changes.between(out.KVBefore, out.KVAfter), named)
}

// noteChanges records an event for each changed key. The limit maxImpliedKeys does not apply to the
// named keys, so a request cannot hide a write behind other changes.
func (d *dataAudit) noteChanges(who policy.Principal, cause string, changes changeLog, named map[string]bool) {
	var puts, deletes omittedKeys
	implied := 0
	for _, revision := range changes {
		for _, e := range revision.Events {
			if !d.covers(e) {
				continue
			}
			verb, omitted := " put", &puts
			if e.Type == mvcc.EventDelete {
				verb, omitted = " delete", &deletes
			}
			if !named[string(e.KV.Key)] {
				if implied++; implied > maxImpliedKeys {
					omitted.add(e.KV.Key, revision.Revision)
					continue
				}
			}
			d.note(who, cause+verb, fmt.Sprintf("%q", e.KV.Key), atRevision(revision.Revision))
		}
	}
	d.noteOmitted(who, cause+" put", &puts)
	d.noteOmitted(who, cause+" delete", &deletes)
}

// omittedKeys summarizes the changes beyond maxImpliedKeys.
type omittedKeys struct {
	count           int
	lowest, highest []byte
	first, last     int64 // revisions
}

func (o *omittedKeys) add(key []byte, revision int64) {
	if o.count == 0 {
		o.lowest, o.highest, o.first = key, key, revision
	}
	if bytes.Compare(key, o.lowest) < 0 {
		o.lowest = key
	}
	if bytes.Compare(key, o.highest) > 0 {
		o.highest = key
	}
	o.count, o.last = o.count+1, revision
}

func (d *dataAudit) noteOmitted(who policy.Principal, action string, o *omittedKeys) {
	if o.count == 0 {
		return
	}
	suffix := atRevision(o.first)
	if o.last != o.first {
		suffix += fmt.Sprintf(" through %d", o.last)
	}
	d.note(who, action, summarizeKeys(o.count, o.lowest, o.highest), suffix)
}

func summarizeKeys(count int, lowest, highest []byte) string {
	return fmt.Sprintf("%d more keys from %q through %q", count, lowest, highest)
}

// changeLog holds the events of consecutive revisions of one space.
type changeLog []mvcc.RevisionEvents

// between returns the revisions above before, up to and including after.
func (c changeLog) between(before, after int64) changeLog {
	if len(c) == 0 {
		return nil
	}
	end := func(revision int64) int64 { return min(max(revision+1-c[0].Revision, 0), int64(len(c))) }
	return c[end(before):end(after)]
}

// at returns the events of a revision, or nil if c does not contain the revision.
func (c changeLog) at(revision int64) []mvcc.Event {
	if found := c.between(revision-1, revision); len(found) > 0 {
		return found[0].Events
	}
	return nil
}

// last returns the revisions that hold the last n events up to and including a revision.
func (c changeLog) last(n, revision int64) changeLog {
	c = c.between(0, revision)
	first := len(c)
	for n > 0 && first > 0 {
		first--
		n -= int64(len(c[first].Events))
	}
	return c[first:]
}
