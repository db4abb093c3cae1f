package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
)

// Pebble holds a batch in memory until it is flushed. A batch whose sorted rows would not fit into a
// memtable is therefore written to tables, which Pebble then adds to its levels in one atomic step.

// stagedSuffix ends the name of a table that has not been ingested yet. Pebble removes such files
// when it opens a directory.
const stagedSuffix = ".dbtmp"

// ingest applies b through tables. If it returns false and no error, nothing has changed, and b must
// be applied in memory.
func (e *Engine) ingest(b *Batch) (done bool, err error) {
	rows, ok := b.inOrder()
	if !ok {
		return false, nil
	}
	e.staging.Lock()
	defer e.staging.Unlock()
	s := stagedTables{e: e, claim: e.space.Claim(diskspace.Rewrite)}
	defer s.discard()
	e.copies = nil
	if err = s.write(rows); err == nil {
		err = s.claim.Grow(withOverhead(s.bytes)) // Pebble copies an encrypted table instead of linking it
	}
	if err == nil {
		err = e.ingestTables(s.paths)
	}
	// A batch in memory needs no free space and reads no table, so it can still succeed.
	if err = e.check(abandoned(err)); errors.Is(err, diskspace.ErrFull) || errors.Is(err, ErrCorrupt) {
		e.log.Warn("a large write is held in memory because it cannot be written to disk now", "error", err.Error())
		s.paths = append(s.paths, e.copies...) // Pebble leaves an incomplete copy, which a scrub would report as corrupt
		return false, nil
	}
	return err == nil, err
}

// ingestTables adds the tables to the engine. They are durable at once, so all earlier batches must
// be durable first.
func (e *Engine) ingestTables(paths []string) error {
	e.applying.Lock()
	defer e.applying.Unlock()
	if err := e.Flush(); err != nil {
		return err
	}
	return dbOf(e).Ingest(context.Background(), paths)
}

// Link implements vfs.FS. Pebble links each staged table to its final name, or copies it there if the
// link fails.
func (s *spaceFS) Link(from, to string) error {
	if strings.HasSuffix(from, stagedSuffix) {
		s.e.copies = append(s.e.copies, to)
	}
	return s.FS.Link(from, to)
}

// ingested is Pebble's callback for the end of an ingestion.
func (e *Engine) ingested(info pebble.TableIngestInfo) {
	if info.Err == nil && e.onFlushed != nil {
		e.onFlushed()
	}
}

// inOrder returns the last change of each key in b, in key order. It returns false if b has a change
// that a Row cannot express.
func (b *Batch) inOrder() (iter.Seq[Row], bool) {
	single := make([]Row, 0, batchOf(b).Count())
	for r := batchOf(b).Reader(); len(r) > 0; {
		kind, key, value, _, err := r.Next()
		if err != nil || kind != pebble.InternalKeyKindSet && kind != pebble.InternalKeyKindDelete {
			return nil, false
		}
		single = append(single, Row{Key: key, Value: value, Delete: kind == pebble.InternalKeyKindDelete})
	}
	slices.Reverse(single) // the first of equal rows is kept
	slices.SortStableFunc(single, func(a, b Row) int { return bytes.Compare(a.Key, b.Key) })
	single = slices.CompactFunc(single, func(a, b Row) bool { return bytes.Equal(a.Key, b.Key) })
	slices.SortFunc(b.runs, func(a, b run) int { return bytes.Compare(a.first, b.first) })
	return func(yield func(Row) bool) {
		rest := single
		for _, run := range b.runs {
			for row := range run.rows {
				for ; len(rest) > 0 && bytes.Compare(rest[0].Key, row.Key) < 0; rest = rest[1:] {
					if !yield(rest[0]) {
						return
					}
				}
				if !yield(row) {
					return
				}
			}
		}
		slices.Values(rest)(yield)
	}, true
}

// stagedTables writes the tables of one batch.
type stagedTables struct {
	e     *Engine
	claim *diskspace.Claim
	paths []string
	bytes int64 // size of the finished tables

	w     *sstable.Writer // the table being written, or nil
	fence []byte          // where that table ends; see Engine.spanPolicy
}

func (s *stagedTables) write(rows iter.Seq[Row]) (err error) {
	for row := range rows {
		if err = s.add(row); err != nil {
			break
		}
	}
	return cmp.Or(err, s.finishTable())
}

func (s *stagedTables) add(row Row) error {
	if s.w != nil && (s.w.Raw().EstimatedSize() >= baseTableBytes || s.fence != nil && bytes.Compare(row.Key, s.fence) >= 0) {
		if err := s.finishTable(); err != nil {
			return err
		}
	}
	if s.w == nil {
		if err := s.startTable(row.Key); err != nil {
			return err
		}
	}
	if row.Delete {
		return s.w.Delete(row.Key)
	}
	return s.w.Set(row.Key, row.Value)
}

func (s *stagedTables) startTable(first []byte) error {
	e := s.e
	policy, fence, err := e.spanPolicy(first)
	if err != nil {
		return err
	}
	// Pebble pads the numbers of its own temporary files with zeros, so the names differ.
	path := e.fs.PathJoin(e.dir, fmt.Sprintf("temporary.%d%s", len(s.paths), stagedSuffix))
	s.paths = append(s.paths, path)
	f, err := e.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	o := handlesOf(e).options.MakeWriterOptions(0, dbOf(e).TableFormat())
	o.DisableValueBlocks = policy.DisableValueSeparationBySuffix
	s.w, s.fence = sstable.NewWriter(objstorageprovider.NewFileWritable(&claimedFile{File: f, claim: s.claim, abortable: true}), o), fence
	return nil
}

// finishTable syncs and closes the table that is being written, if there is one.
func (s *stagedTables) finishTable() error {
	w := s.w
	if s.w = nil; w == nil {
		return nil
	}
	if err := w.Close(); err != nil {
		return err
	}
	meta, err := w.Metadata()
	if err == nil {
		s.bytes += int64(meta.Size)
	}
	return err
}

// discard removes the tables that Pebble has not taken.
func (s *stagedTables) discard() {
	for _, path := range s.paths {
		if err := s.e.fs.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
			s.e.log.Warn("failed to delete a temporary table", "error", err) // retried at the next start
		}
	}
	s.claim.Release()
}
