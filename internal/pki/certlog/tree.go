package certlog

import (
	"context"
	"encoding/json"
	"fmt"

	"golang.org/x/mod/sumdb/tlog"

	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const batchSize = 64 // a proof reads a few dozen whole batches

var batchPrefix = caspace.LogRows + "batch/"

// batch is a row that stores consecutive entries.
type batch struct {
	First     int64    `json:"first"`
	Names     []string `json:"names"`     // record names: ISSUER/SERIAL
	Revisions []int64  `json:"revisions"` // revision of each record, or of the end of its gap
	Hashes    []byte   `json:"hashes"`    // tlog.StoredHashes of each entry
}

func (b *batch) end() int64 { return b.First + int64(len(b.Names)) }

// batchKey returns the key of the batch whose last entry is last. The batch that contains an entry
// is therefore the first row at or after batchKey(entry).
func batchKey(last int64) []byte { return fmt.Appendf(nil, batchPrefix+"%012x", last) }

func parseBatch(value []byte) (*batch, error) {
	b := new(batch)
	if err := json.Unmarshal(value, b); err != nil {
		return nil, err
	}
	if b.First < 0 || b.First > maxSize || len(b.Revisions) != len(b.Names) ||
		int64(len(b.Hashes)) != (tlog.StoredHashCount(b.end())-tlog.StoredHashCount(b.First))*tlog.HashSize {
		return nil, fmt.Errorf("the batch starting at entry %d is inconsistent", b.First)
	}
	return b, nil
}

// tree reads and extends the Merkle tree for the duration of one Log method call.
type tree struct {
	rows  rows
	read  []*batch
	added []*batch // not committed yet
}

// batchOf returns the batch that contains entry.
func (t *tree) batchOf(ctx context.Context, entry int64) (*batch, error) {
	for _, list := range [][]*batch{t.added, t.read} {
		for _, b := range list {
			if b.First <= entry && entry < b.end() {
				return b, nil
			}
		}
	}
	kv, err := t.rows.first(ctx, mvcc.Query{Span: storage.Span{Start: batchKey(entry), End: caspace.Prefix(batchPrefix).End}})
	if err != nil {
		return nil, err
	}
	if kv != nil {
		b, err := parseBatch(kv.Value)
		if err != nil {
			return nil, fmt.Errorf("cannot decode row %s: %w", kv.Key, err)
		}
		if b.First <= entry && entry < b.end() {
			t.read = append(t.read, b)
			return b, nil
		}
	}
	return nil, errCorrupt.WithHint("entry %d is missing", entry)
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

// add appends an entry to the tree, which currently has size entries.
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

// at returns the name and revision of the record that an entry refers to.
func (t *tree) at(ctx context.Context, entry int64) (name string, revision int64, err error) {
	b, err := t.batchOf(ctx, entry)
	if err != nil {
		return "", 0, err
	}
	return b.Names[entry-b.First], b.Revisions[entry-b.First], nil
}

// search returns the index of the entry for the record written at revision, or -1 if it is not
// among the first size entries. Entries are ordered by revision and name, so a binary search avoids
// the need for an index row per certificate.
func (t *tree) search(ctx context.Context, size int64, name string, revision int64) (int64, error) {
	// The entry has either the given revision or the last revision of its gap. In both cases, the
	// entry's revision is the lowest revision in the log that is not less than the given revision.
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

// seek returns the index of the first entry at or after the given revision and name, or size if
// there is none.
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
