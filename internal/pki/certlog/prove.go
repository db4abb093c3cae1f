package certlog

import (
	"context"
	"errors"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Errors returned for proof requests.
var (
	ErrNotLogged = fault.New(fault.NotFound, "the certificate is not in the log")
	ErrRange     = fault.New(fault.OutOfRange, "the log has no such entry")
)

// pageBytes is the approximate size limit of the leaves and proofs returned by one call to Entries.
const pageBytes = 256 << 10

// Head returns a checkpoint that includes all certificates issued before the call, with a
// consistency proof from the tree of size since. If the log is smaller than since, no proof is
// returned, and the checkpoint serves as evidence that the log has shrunk.
func (l *Log) Head(ctx context.Context, since int64) (pkitypes.LogHead, error) {
	h, err := l.catchUp(ctx, false)
	if err != nil {
		return pkitypes.LogHead{}, err
	}
	out := pkitypes.LogHead{Checkpoint: h.Checkpoint}
	if 0 < since && since <= h.Size {
		t := &tree{rows: l.rows}
		out.Consistency, err = tlog.ProveTree(h.Size, since, t.hashes(ctx))
	}
	return out, err
}

// open returns the tree after checking that it has at least size entries. The read is linearizable,
// because the client's checkpoint may come from another member.
func (l *Log) open(ctx context.Context, size int64) (*tree, error) {
	h, _, err := l.rows.head(ctx, false)
	if err == nil && (size < 0 || size > h.Size) {
		err = ErrRange.WithHint("the log has %d entries, not %d", h.Size, size)
	}
	return &tree{rows: l.rows}, err
}

// Entries returns a page of entries starting at index from, with inclusion proofs for the tree of
// the given size.
func (l *Log) Entries(ctx context.Context, size, from int64) ([]pkitypes.LogEntry, error) {
	t, err := l.open(ctx, size)
	if err != nil {
		return nil, err
	}
	if from < 0 || from > size {
		return nil, ErrRange.WithHint("%d is not between 0 and %d", from, size)
	}
	out := []pkitypes.LogEntry{}
	for index, room := from, pageBytes; index < size && room > 0; index++ {
		e, err := t.entry(ctx, size, index)
		if err != nil {
			return nil, err
		}
		out, room = append(out, e), room-len(e.Leaf)-len(e.Proof)*tlog.HashSize
	}
	return out, nil
}

// Find returns the entry of a certificate, with an inclusion proof for the tree of the given size.
// serial is in lower-case hexadecimal.
func (l *Log) Find(ctx context.Context, size int64, serial string, der []byte) (pkitypes.LogEntry, error) {
	t, err := l.open(ctx, size)
	if err != nil {
		return pkitypes.LogEntry{}, err
	}
	// Records are keyed by the issuer's key, which the certificate does not contain. There are few
	// issuers, so try each issuer.
	for rest := caspace.Prefix(caspace.IssuedRows); ; {
		next, err := l.rows.first(ctx, mvcc.Query{Span: rest, KeysOnly: true})
		if err != nil {
			return pkitypes.LogEntry{}, err
		}
		if next == nil {
			return pkitypes.LogEntry{}, ErrNotLogged.WithHint("the certificate was not issued by this cluster, was issued after the backup from which the cluster was restored, or is recorded only by serial number (holdfast ca log list)")
		}
		issuer, _, _ := strings.Cut(nameOf(next), "/")
		rest.Start = []byte(caspace.IssuedRows + issuer + "0")
		record, err := l.rows.Get(ctx, []byte(caspace.IssuedRows+issuer+"/"+serial), true)
		if err != nil {
			return pkitypes.LogEntry{}, err
		}
		if record == nil || string(leafOf(record)) != string(der) {
			continue
		}
		index, err := t.search(ctx, size, nameOf(record), record.ModRevision)
		if err != nil {
			return pkitypes.LogEntry{}, err
		}
		if index >= 0 {
			return t.entry(ctx, size, index)
		}
	}
}

// entry returns an entry with its proof. It reads the record as originally written, unless that
// revision has been compacted.
func (t *tree) entry(ctx context.Context, size, index int64) (pkitypes.LogEntry, error) {
	name, revision, err := t.at(ctx, index)
	if err != nil {
		return pkitypes.LogEntry{}, err
	}
	key := storage.KeySpan([]byte(caspace.IssuedRows + name))
	record, err := t.rows.first(ctx, mvcc.Query{Span: key, Revision: revision})
	if errors.Is(err, mvcc.ErrCompacted) { // records are immutable; the proof of a modified record will fail
		record, err = t.rows.first(ctx, mvcc.Query{Span: key})
	}
	if err != nil {
		return pkitypes.LogEntry{}, err
	}
	if record == nil {
		return pkitypes.LogEntry{}, errCorrupt.WithHint("the record of entry %d is missing", index)
	}
	proof, err := tlog.ProveRecord(size, index, t.hashes(ctx))
	return pkitypes.LogEntry{Index: index, Leaf: leafOf(record), Proof: proof}, err
}
