package certlog

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// gap tracks a scan for records whose revision history has been compacted, for example after a
// restore. It covers the records written after head.Through, up to and including Until.
type gap struct {
	Until int64  `json:"until"`
	From  string `json:"from"` // name of the next record to scan
}

// gapPage is the number of keys that one step of a gap scan reads.
const gapPage = 4096

// next returns the next records to append, ordered by ModRevision and key, and advances h past
// them. It does not read history beyond the revision goal.
func (r rows) next(ctx context.Context, h *head, goal int64) (records []mvcc.KV, err error) {
	if h.Gap != nil {
		return r.nextInGap(ctx, h)
	}
	changes, next, err := r.Core.AuthorityHistory(ctx, r.System, caspace.Prefix(caspace.IssuedRows), h.Through+1, goal, stepBytes)
	if errors.Is(err, mvcc.ErrCompacted) {
		h.Gap = &gap{Until: next}
		return r.nextInGap(ctx, h)
	}
	if err != nil {
		return nil, err
	}
	for _, change := range changes {
		slices.SortFunc(change.Events, func(a, b mvcc.Event) int { return bytes.Compare(a.KV.Key, b.KV.Key) })
		for _, e := range change.Events {
			if e.Type == mvcc.EventPut {
				records = append(records, e.KV)
			}
		}
	}
	h.Through = next - 1
	return records, nil
}

// nextInGap returns the next records of a gap scan, as if they had all been written at the end of
// the gap.
func (r rows) nextInGap(ctx context.Context, h *head) (records []mvcc.KV, err error) {
	span := caspace.PrefixFrom(caspace.IssuedRows, h.Gap.From)
	page, err := r.Range(ctx, mvcc.Query{Span: span, Limit: gapPage + 1, KeysOnly: true, NoCount: true}, true)
	if err != nil {
		return nil, err
	}
	room := stepBytes
	for i, key := range page.KVs {
		if i == gapPage || room <= 0 {
			h.Gap.From = nameOf(&key)
			return records, nil
		}
		if key.ModRevision <= h.Through || key.ModRevision > h.Gap.Until {
			continue
		}
		record, err := r.Get(ctx, key.Key, true)
		if err != nil {
			return nil, err
		}
		if record != nil && record.ModRevision == key.ModRevision { // a newer version will be read from the history
			record.ModRevision = h.Gap.Until
			records, room = append(records, *record), room-len(record.Key)-len(record.Value)
		}
	}
	h.Through, h.Gap = h.Gap.Until, nil
	return records, nil
}
