package certlog

import (
	"context"
	"encoding/json"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	batchPrefix = Rows + "batch/"
	batchEnd    = Rows + "batch0"
	batchSize   = 64 // a proof reads a few dozen batches whole
)

// batch is the row of entries that follow each other.
type batch struct {
	First     int64    `json:"first"`
	Names     []string `json:"names"`     // of their records: ISSUER/SERIAL
	Revisions []int64  `json:"revisions"` // at which those were written, or the end of their gap
	Hashes    []byte   `json:"hashes"`    // tlog.StoredHashes of each entry
}

func (b *batch) end() int64 { return b.First + int64(len(b.Names)) }

// batchKey names a batch by its last entry, so the batch of an entry is the first row from batchKey(entry) on.
func batchKey(last int64) []byte { return fmt.Appendf(nil, batchPrefix+"%012x", last) }

func parseBatch(value []byte) (*batch, error) {
	b := new(batch)
	if err := json.Unmarshal(value, b); err != nil {
		return nil, err
	}
	if b.First < 0 || b.First > maxSize || len(b.Revisions) != len(b.Names) ||
		int64(len(b.Hashes)) != (tlog.StoredHashCount(b.end())-tlog.StoredHashCount(b.First))*tlog.HashSize {
		return nil, fmt.Errorf("the parts of the batch from %d on do not fit each other", b.First)
	}
	return b, nil
}

// tree reads and extends the tree during one call of Log.
type tree struct {
	rows  rows
	read  []*batch
	added []*batch // not committed yet
}

// batchOf returns the batch that has an entry.
func (t *tree) batchOf(ctx context.Context, entry int64) (*batch, error) {
	for _, list := range [][]*batch{t.added, t.read} {
		for _, b := range list {
			if b.First <= entry && entry < b.end() {
				return b, nil
			}
		}
	}
	kv, err := t.rows.first(ctx, mvcc.Query{Span: storage.Span{Start: batchKey(entry), End: []byte(batchEnd)}})
	if err != nil {
		return nil, err
	}
	if kv != nil {
		b, err := parseBatch(kv.Value)
		if err != nil {
			return nil, fmt.Errorf("the row %s: %w", kv.Key, err)
		}
		if b.First <= entry && entry < b.end() {
			t.read = append(t.read, b)
			return b, nil
		}
	}
	return nil, errDamaged.WithHint("entry %d is missing", entry)
}

func (t *tree) hashes(ctx context.Context) tlog.HashReaderFunc {
	return func(indexes []int64) ([]tlog.Hash, error) {
		out := make([]tlog.Hash, len(indexes))
		for i, index := range indexes {
			level, n := tlog.SplitStoredHashIndex(index)
			b, err := t.batchOf(ctx, (n+1)<<level-1) // the hash of a subtree is stored with its last entry
			if err != nil {
				return nil, err
			}
			out[i] = tlog.Hash(b.Hashes[(index-tlog.StoredHashCount(b.First))*tlog.HashSize:])
		}
		return out, nil
	}
}

// add appends an entry to a tree of that size.
func (t *tree) add(ctx context.Context, size int64, name string, revision int64, leaf []byte) error {
	hashes, err := tlog.StoredHashes(size, leaf, t.hashes(ctx))
	if err != nil {
		return err
	}
	if len(t.added) == 0 || len(t.added[len(t.added)-1].Names) == batchSize {
		t.added = append(t.added, &batch{First: size})
	}
	b := t.added[len(t.added)-1]
	b.Names, b.Revisions = append(b.Names, name), append(b.Revisions, revision)
	for _, h := range hashes {
		b.Hashes = append(b.Hashes, h[:]...)
	}
	return nil
}

// at returns which version of which record an entry is.
func (t *tree) at(ctx context.Context, entry int64) (name string, revision int64, err error) {
	b, err := t.batchOf(ctx, entry)
	if err != nil {
		return "", 0, err
	}
	return b.Names[entry-b.First], b.Revisions[entry-b.First], nil
}

// search returns the entry of a record that was written at a revision; -1 if the first size entries do not have it. Entries are ordered by
// revision and name, so it needs no index, which would be one more row for each certificate.
func (t *tree) search(ctx context.Context, size int64, name string, revision int64) (int64, error) {
	// The entry has that revision, or the one at the end of its gap: the next one in the log either way.
	index, err := t.seek(ctx, size, "", revision)
	if err != nil || index == size {
		return -1, err
	}
	if _, revision, err = t.at(ctx, index); err != nil {
		return -1, err
	}
	if index, err = t.seek(ctx, size, name, revision); err != nil || index == size {
		return -1, err
	}
	if found, _, err := t.at(ctx, index); err != nil || found != name {
		return -1, err
	}
	return index, nil
}

// seek returns the first entry that is not before a revision and name; size if there is none.
func (t *tree) seek(ctx context.Context, size int64, name string, revision int64) (low int64, err error) {
	for high := size; low < high; {
		middle := (low + high) / 2
		n, r, err := t.at(ctx, middle)
		switch {
		case err != nil:
			return 0, err
		case r < revision || r == revision && n < name:
			low = middle + 1
		default:
			high = middle
		}
	}
	return low, nil
}
