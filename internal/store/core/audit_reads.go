package core

import (
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file records lists. A list is a read of a range only as far as the response covers the range.

const actionConsulRead = "consul kv read"

// restriction holds the permissions that have filtered an answer.
type restriction struct {
	applies bool // false if the caller may read every possible answer
	view    policy.View
}

// notePage records the response to q.
func (d *dataAudit) notePage(who policy.Principal, space mvcc.SpaceID, q *mvcc.Query, page *mvcc.Page) {
	if d.enabled() {
		d.noteRange(who, space, spanRead(q, page), revisionRead(q, page.Revision))
	}
}

// spanRead returns the span of q without the keys that its limit has cut off.
func spanRead(q *mvcc.Query, page *mvcc.Page) storage.Span {
	span := q.Span
	if !page.More || q.Limit <= 0 || int64(len(page.KVs)) != q.Limit || q.Target != mvcc.SortByKey {
		return span
	}

	last := page.KVs[len(page.KVs)-1].Key
	if q.Order == mvcc.SortDescend {
		span.Start = last
	} else {
		span.End = storage.KeySpan(last).End
	}
	return span
}

// noteLookup records the answer to a query.
func (d *dataAudit) noteLookup(who policy.Principal, q *catalog.Query, found *Answer) {
	if !d.enabled() {
		return
	}
	space, spans := catalog.Watched(*q)
	if space != mvcc.SpaceConsulKV || len(spans) == 0 {
		return
	}

	returned, span := found.Answer, spans[0]
	if q.Paged() {
		if next := returned.CutPage(*q); next != "" {
			span.End = []byte(next)
		}
		start := q.From
		if len(returned.Keys) > 0 {
			start = min(start, returned.Keys[0]) // the folder that contains From
		}
		span.Start = []byte(max(start, q.Name))
	}

	if found.restricted.applies {
		caller := Caller{Who: who, View: found.restricted.view}
		d.noteReturned(&caller, slices.Concat(returned.Keys, keysOf(returned.Pairs)), int64(found.Index))
		return
	}
	d.noteSpan(who, actionConsulRead, span, int64(found.Index))
}

// noteTrees records the trees that a batch has returned. out has already been filtered for the caller.
func (d *dataAudit) noteTrees(caller *Caller, ops []catalog.Op, out *catalog.Outcome) {
	if !d.enabled() || len(out.Failures) > 0 {
		return
	}
	for i, op := range ops {
		switch {
		case op.Verb != catalog.KVGetTree:
		case caller.readsAll(policy.Key, op.Pair.Key):
			d.noteSpan(caller.Who, actionConsulRead, state.PrefixSpan(op.Pair.Key), out.KVAfter)
		default:
			d.noteReturned(caller, keysOf(out.Results[i].Pairs), out.KVAfter)
		}
	}
}

func keysOf(pairs []catalog.Pair) []string {
	keys := make([]string, len(pairs))
	for i := range pairs {
		keys[i] = pairs[i].Key
	}
	return keys
}

// noteReturned records the sorted keys of a list whose caller may read only a part of its range.
// Beyond maxImpliedKeys, it summarizes each run of keys that has no hidden key in between, so the
// number of events depends on the caller's rules instead of the length of the list.
func (d *dataAudit) noteReturned(caller *Caller, keys []string, revision int64) {
	keys = slices.DeleteFunc(keys, func(key string) bool { return !d.coversKey([]byte(key)) })

	for noted := 0; len(keys) > 0; noted++ {
		n := 1
		if noted >= maxImpliedKeys {
			n = readableRun(caller, keys)
		}

		subject := fmt.Sprintf("%q", keys[0])
		if n > 1 {
			subject = summarizeKeys(n, []byte(keys[0]), []byte(keys[n-1]))
		}
		d.note(caller.Who, actionConsulRead, subject, atRevision(revision))
		keys = keys[n:]
	}
}

// readableRun returns how many of the sorted keys share a prefix with the first key, below which the
// caller may read everything. The result is at least 1.
func readableRun(caller *Caller, keys []string) int {
	prefix := keys[0]
	for n := 1; n < len(keys); n++ {
		if n > 1 && strings.HasPrefix(keys[n], prefix) {
			continue // the prefix has been checked
		}
		for !strings.HasPrefix(keys[n], prefix) {
			prefix = prefix[:len(prefix)-1]
		}
		if !caller.readsAll(policy.Key, prefix) {
			return n
		}
	}
	return len(keys)
}
