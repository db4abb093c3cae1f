package storage

import "github.com/cockroachdb/pebble/v2"

// Metrics holds an engine's monitoring statistics.
type Metrics struct {
	DiskBytes          int64 // disk space used by all files, except files that are being deleted
	Flushes            int64
	Compactions        int64
	SlowOperations     int64 // number of reports of a disk operation taking longer than a second
	ObsoleteTableBytes int64 // part of DiskBytes in replaced files that are pinned by iterators and snapshots

	CacheBytes             int64 // size of the blocks in the cache
	CacheHits, CacheMisses int64

	CompactionDebtBytes int64 // estimate of the bytes that compactions must write to catch up
	L0Sublevels         int64 // writes stall when this number reaches stopSublevels
	WriteStalls         int64

	BlobBytes        int64 // part of DiskBytes in current blob files
	BlobGarbageBytes int64 // part of BlobBytes in values that no table refers to
}

// Metrics returns the engine's statistics.
func (e *Engine) Metrics() Metrics {
	e.pool.drain() // idle iterators must not pin replaced tables on disk
	m := dbOf(e).Metrics()
	blobs := &m.BlobFiles
	return Metrics{
		DiskBytes:          diskBytes(m),
		Flushes:            m.Flush.Count,
		Compactions:        m.Compact.Count,
		SlowOperations:     e.slowOperations.Load(),
		ObsoleteTableBytes: int64(m.Table.Local.ZombieSize + blobs.Local.ZombieSize),

		CacheBytes: m.BlockCache.Size, CacheHits: m.BlockCache.Hits, CacheMisses: m.BlockCache.Misses,

		CompactionDebtBytes: int64(m.Compact.EstimatedDebt),
		L0Sublevels:         int64(m.Levels[0].Sublevels),
		WriteStalls:         e.writeStalls.Load(),

		BlobBytes:        int64(blobs.LiveSize),
		BlobGarbageBytes: int64(blobs.ValueSize - min(blobs.ValueSize, blobs.ReferencedValueSize)),
	}
}

// DiskBytes returns the disk space used by the engine's files.
func (e *Engine) DiskBytes() int64 { return e.Metrics().DiskBytes }

// diskBytes returns the size of all files. Pebble's own sum omits the blob files that existed when
// the engine was opened. It also includes the files that are being deleted, so the size would appear
// to have grown when Compact returns.
func diskBytes(m *pebble.Metrics) int64 {
	deleting := m.Table.Local.ObsoleteSize + m.BlobFiles.Local.ObsoleteSize
	return int64(m.DiskSpaceUsage() - deleting - m.BlobFiles.Local.LiveSize + m.BlobFiles.LiveSize)
}
