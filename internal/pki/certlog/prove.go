package certlog

import (
	"context"
	"errors"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The errors of requests for proofs.
var (
	ErrNotLogged = fault.New(fault.NotFound, "the certificate is not in the log")
	ErrRange     = fault.New(fault.OutOfRange, "the log has no such entry")
)

// pageBytes is about how many bytes of leaves and proofs one call of Entries returns.
const pageBytes = 256 << 10

// Head returns a checkpoint that has all certificates that were issued before the call, and proves that it continues the one of the size
// since. A log that is smaller answers without a proof: its checkpoint is the client's evidence.
func (l *Log) Head(ctx context.Context, since int64) (Head, error) {
	h, err := l.catchUp(ctx, false)
	if err != nil {
		return Head{}, err
	}
	out := Head{Checkpoint: h.Checkpoint}
	if 0 < since && since <= h.Size {
		t := &tree{rows: l.rows}
		out.Consistency, err = tlog.ProveTree(h.Size, since, t.hashes(ctx))
	}
	return out, err
}

// open returns the tree once this member has size entries: the client's checkpoint may come from another member.
func (l *Log) open(ctx context.Context, size int64) (*tree, error) {
	h, _, err := l.rows.head(ctx, false)
	if err == nil && (size < 0 || size > h.Size) {
		err = ErrRange.WithHint("it has %d entries, not %d", h.Size, size)
	}
	return &tree{rows: l.rows}, err
}

// Entries returns some entries from an index on, with proofs for the checkpoint of that size.
func (l *Log) Entries(ctx context.Context, size, from int64) ([]Entry, error) {
	t, err := l.open(ctx, size)
	if err != nil {
		return nil, err
	}
	if from < 0 || from > size {
		return nil, ErrRange.WithHint("%d is not between 0 and %d", from, size)
	}
	out := []Entry{}
	for index, room := from, pageBytes; index < size && room > 0; index++ {
		e, err := t.entry(ctx, size, index)
		if err != nil {
			return nil, err
		}
		out, room = append(out, e), room-len(e.Leaf)-len(e.Proof)*tlog.HashSize
	}
	return out, nil
}

// Find returns the entry of a certificate, with a proof for the checkpoint of that size. serial is in lower-case hexadecimal.
func (l *Log) Find(ctx context.Context, size int64, serial string, der []byte) (Entry, error) {
	t, err := l.open(ctx, size)
	if err != nil {
		return Entry{}, err
	}
	// A certificate does not have its issuer's key, by which records are ordered. Issuers are few, so each is tried.
	for rest := recordSpan(); ; {
		next, err := l.rows.first(ctx, mvcc.Query{Span: rest, KeysOnly: true})
		if err != nil {
			return Entry{}, err
		}
		if next == nil {
			return Entry{}, ErrNotLogged.WithHint("this cluster has not issued it, or was restored from a backup that is older, or has only its serial number on record (holdfast ca log list)")
		}
		issuer, _, _ := strings.Cut(nameOf(next), "/")
		rest.Start = []byte(recordPrefix + issuer + "0")
		record, err := l.rows.first(ctx, mvcc.Query{Span: storage.KeySpan([]byte(recordPrefix + issuer + "/" + serial))})
		if err != nil {
			return Entry{}, err
		}
		if record == nil || string(leafOf(record)) != string(der) {
			continue
		}
		index, err := t.search(ctx, size, nameOf(record), record.ModRevision)
		if err != nil {
			return Entry{}, err
		}
		if index >= 0 {
			return t.entry(ctx, size, index)
		}
	}
}

// entry returns an entry as its record was when it was written, as far as the history knows that.
func (t *tree) entry(ctx context.Context, size, index int64) (Entry, error) {
	name, revision, err := t.at(ctx, index)
	if err != nil {
		return Entry{}, err
	}
	key := storage.KeySpan([]byte(recordPrefix + name))
	record, err := t.rows.first(ctx, mvcc.Query{Span: key, Revision: revision})
	if errors.Is(err, mvcc.ErrCompacted) { // records are not changed; if this one was, its proof fails
		record, err = t.rows.first(ctx, mvcc.Query{Span: key})
	}
	if err != nil {
		return Entry{}, err
	}
	if record == nil {
		return Entry{}, errDamaged.WithHint("the record of entry %d is missing", index)
	}
	proof, err := tlog.ProveRecord(size, index, t.hashes(ctx))
	return Entry{Index: index, Leaf: leafOf(record), Proof: proof}, err
}
