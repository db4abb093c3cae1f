// Package storage keeps ordered bytes on disk. It is the only importer of pebble.
//
// Job: atomic batches, point reads, iterators that know the prefix of a key, snapshots, and reads of what is already durable. Not its
// job: what the bytes mean, encryption (the FS given to Open does that), and a write-ahead log: the Raft log is the only one, so a batch
// is atomic and visible when Apply returns, but durable only after the next Flush.
//
// Invariants:
//   - After a crash the engine holds the state after some batch in the order of Apply, never a part of one and never a
//     later batch without an earlier one.
//   - Keys are ordered as by bytes.Compare. They start with a byte below 0xff.
//   - Options.OnFatal is called once after a failed background write or a failed sync, and Options.OnCorrupt after a corrupt
//     block. Nothing that was read from a corrupt block is returned.
//
// Key shape: Options.Split says how much of a key is its prefix. Filters are built on prefixes, SeekPrefixGE looks
// inside one prefix, NextPrefix leaves it. A key without a suffix is its own prefix. See Options.Split for the rules.
//
// Lock order: the locks of the iterator pool, of the cache and of the waste tracker are leaves.
package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Sizes used when Options leaves them 0, in bytes.
const (
	DefaultCacheBytes    = 64 << 20
	DefaultMemTableBytes = 16 << 20
)

const (
	formatVersion  = pebble.FormatTableFormatV6
	blockBytes     = 8 << 10 // a point read loads and decrypts one block: small blocks halve its cost, and hardly slow down long scans
	filterBits     = bloom.FilterPolicy(10)
	baseTableBytes = 4 << 20
	maxOpenFiles   = 1000

	// Flushed tables overlap, so their compaction rewrites all that is in the level below them. With half as many of them, and a quarter
	// of that level, twice the bytes are written.
	compactSublevels = 4
	baseLevelBytes   = 256 << 20

	// Writes wait while there are so many unflushed tables, or levels of tables that no compaction has taken in.
	stopMemTables = 4
	stopSublevels = 24
)

// ErrCorrupt is in the chain of every error that stems from stored bytes that do not verify.
var ErrCorrupt = fault.New(fault.Corrupt, "stored data is corrupt")

// Options say where an engine keeps its files and how much memory it may use.
type Options struct {
	FS  vfs.FS // nil: the operating system's
	Dir string

	CacheBytes    int64 // block cache; 0: DefaultCacheBytes, and more as the tables grow
	MemTableBytes int64 // unflushed bytes after which a flush starts; 0: DefaultMemTableBytes

	// Split returns the length of the prefix of key. If it is nil, the prefix is the whole key. A prefix that has suffixes
	// must not be the beginning of another prefix and must not end in 0xff, and Split must return its whole length also
	// when its last byte is raised by one. Split is part of the key format: it must never change for a directory.
	Split func(key []byte) int

	Logger *slog.Logger // nil: slog.Default()

	// OnFatal is called at most once, with the reason why the engine can no longer guarantee durability or correctness. It
	// should end the process. It runs on an engine goroutine and must not call the engine. Afterwards that goroutine may
	// block forever while it holds pebble's locks; then every other call may block too, even Close, so the owner must not
	// wait for any. If OnFatal is nil, the engine panics.
	OnFatal func(error)

	// OnCorrupt is called each time that a stored byte does not verify. What needs that byte fails with ErrCorrupt, now and later; the
	// rest can still be read and written. It must not call the engine, and must not block. If it is nil, OnFatal is called.
	OnCorrupt func(error)

	// MakeDurable, if set, is called at the start with the path of each file that lists the current tables, and has to make its
	// content durable. A former process may have failed to sync it, and another sync does not help then (see seal.Rewrite). Pebble
	// relies on these files when it reports what has been flushed.
	MakeDurable func(path string) error

	// OnFlushed, if set, is called after each flush has become durable. It must not call the engine.
	OnFlushed func()
}

// Engine is one open directory. Its methods may be called concurrently.
type Engine struct {
	db        *pebble.DB
	cache     *blockCache
	log       *slog.Logger
	onFatal   func(error)
	onCorrupt func(error)
	onFlushed func()
	fatalOnce sync.Once

	watcher        io.Closer // of the disk
	slowOperations atomic.Int64

	// generation changes whenever an older iterator would miss new data or keep removed files open.
	generation atomic.Uint64
	pool       iteratorPool

	scheduler *scheduler
	waste     *wasteTracker
	applied   atomic.Int64 // bytes of all batches
}

// Open opens the directory, creating it if it does not exist.
func Open(o Options) (*Engine, error) {
	if o.MemTableBytes == 0 {
		o.MemTableBytes = DefaultMemTableBytes
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	e := &Engine{log: o.Logger, onFatal: o.OnFatal, onCorrupt: o.OnCorrupt, onFlushed: o.OnFlushed, cache: newBlockCache(o.CacheBytes, runtime.GOMAXPROCS(0)), scheduler: newScheduler()}
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if err := o.makeDurable(); err != nil {
		e.cache.Unref()
		return nil, fmt.Errorf("storage: make the files of a former run durable: %w", err)
	}
	// Pebble checks the health of the disk only for its own file system.
	watched, watcher := vfs.WithDiskHealthChecks(o.FS, slowOperation, nil, e.slow)
	e.watcher = watcher
	o.FS = &directories{&pacedTables{watched, e}, e}
	db, err := pebble.Open(o.Dir, e.pebbleOptions(o))
	if err != nil {
		e.cache.Unref()
		if errors.Is(err, os.ErrNotExist) { // a table that the MANIFEST names: the directory itself is created
			err = fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
		return nil, errors.Join(fmt.Errorf("storage: open: %w", corruptError(err)), watcher.Close())
	}
	e.db, e.waste = db, newWasteTracker(e.compactWasted)
	e.cache.count(int64(db.Metrics().DiskSpaceUsage()))
	e.scheduler.opened()
	return e, nil
}

func (o *Options) makeDurable() error {
	if o.MakeDurable == nil {
		return nil
	}
	names, err := o.FS.List(o.Dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if !strings.HasPrefix(name, "MANIFEST-") {
			continue
		}
		if err := o.MakeDurable(o.FS.PathJoin(o.Dir, name)); err != nil {
			return err
		}
	}
	return nil
}

func (e *Engine) pebbleOptions(o Options) *pebble.Options {
	po := &pebble.Options{
		FS:                          o.FS,
		Cache:                       e.cache.Cache,
		Comparer:                    newComparer(o.Split),
		DisableWAL:                  true,
		FormatMajorVersion:          formatVersion,
		MemTableSize:                uint64(o.MemTableBytes),
		MemTableStopWritesThreshold: stopMemTables,
		MaxOpenFiles:                maxOpenFiles,
		L0CompactionThreshold:       2 * compactSublevels, // pebble counts each twice
		L0StopWritesThreshold:       stopSublevels,
		LBaseMaxBytes:               baseLevelBytes,
		CompactionConcurrencyRange:  func() (int, int) { return 1, 2 },
		Logger:                      logAdapter{e},
		AllocatorSizeClasses:        allocatorClasses(),
		EventListener:               e.listener(),
	}
	po.Experimental.CompactionScheduler = e.scheduler
	for i := range po.Levels {
		po.Levels[i] = pebble.LevelOptions{
			BlockSize:      blockBytes,
			IndexBlockSize: 256 << 10,
			FilterPolicy:   filterBits,
			FilterType:     pebble.TableFilter,
			Compression:    func() *sstable.CompressionProfile { return sstable.SnappyCompression },
		}
		po.TargetFileSizes[i] = baseTableBytes << min(i, 4)
	}
	return po
}

// allocatorClasses returns the size classes of Go's allocator that are close to the block size: a block that is slightly larger than a
// class wastes memory in the cache. In a binary built with cgo the cache uses malloc, which fragments more: build without cgo.
func allocatorClasses() []int {
	return []int{6144, 6528, 6784, 6912, 8192, 9472, 9728, 10240, 10880, 12288, 13568, 14336, 16384}
}

func (e *Engine) listener() *pebble.EventListener {
	stale := func() { e.generation.Add(1) }
	return &pebble.EventListener{
		BackgroundError: func(err error) {
			if errors.Is(err, context.Canceled) || errors.Is(err, pebble.ErrCancelledCompaction) {
				return
			}
			err = corruptError(err)
			if errors.Is(err, ErrCorrupt) {
				e.scheduler.corrupt(err)
			}
			e.report(fmt.Errorf("storage: background work: %w", err))
		},
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			e.report(fmt.Errorf("storage: table %s: %w", info.Path, corruptError(info.Details)))
		},
		FlushEnd: func(info pebble.FlushInfo) {
			stale()
			e.scheduler.flushed()
			e.cache.count(tableBytes(info.Output))
			if info.Err == nil && e.onFlushed != nil {
				e.onFlushed()
			}
		},
		CompactionEnd: func(info pebble.CompactionInfo) {
			stale()
			if info.Err != nil {
				return
			}
			for _, level := range info.Input {
				e.cache.count(-tableBytes(level.Tables))
			}
			e.cache.count(tableBytes(info.Output.Tables))
		},
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			e.log.Warn("writes wait for the storage engine", "reason", info.Reason)
		},
	}
}

// slowOperation is how long one write or sync may take. A longer one is reported every two seconds until it is done.
const slowOperation = time.Second

// slow is called for a slow operation that is not done yet.
func (e *Engine) slow(info vfs.DiskSlowInfo) {
	e.slowOperations.Add(1)
	e.log.Warn("disk is slow", "operation", info.OpType.String(), "file", filepath.Base(info.Path), "duration", info.Duration)
}

// fatal reports err to the owner, the first time.
func (e *Engine) fatal(err error) {
	e.fatalOnce.Do(func() {
		e.log.Error("storage cannot go on", "error", err)
		if e.onFatal == nil {
			panic(err)
		}
		e.onFatal(err)
	})
}

// report tells the owner of corrupt bytes, with which the engine goes on, or of what is fatal.
func (e *Engine) report(err error) {
	if e.onCorrupt == nil || fault.From(err).Kind != fault.Corrupt {
		e.fatal(err)
		return
	}
	e.onCorrupt(err)
}

// check passes err on; corruption is reported on the way.
func (e *Engine) check(err error) error {
	if err == nil {
		return nil
	}
	err = corruptError(err)
	if fault.From(err).Kind == fault.Corrupt {
		e.report(fmt.Errorf("storage: read: %w", err))
	}
	return err
}

// corruptError puts ErrCorrupt into the chain of what pebble, or the file system below it, says of bytes that do not verify.
func corruptError(err error) error {
	if err != nil && (pebble.IsCorruptionError(err) || fault.From(err).Kind == fault.Corrupt) && !errors.Is(err, ErrCorrupt) {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

// Get looks key up. The value is appended to buf[:0]; ok is false if there is none.
func (e *Engine) Get(key, buf []byte) (value []byte, ok bool, err error) {
	value, ok, err = get(e.db, key, buf)
	return value, ok, e.check(err)
}

func get(r pebble.Reader, key, buf []byte) ([]byte, bool, error) {
	v, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	value := append(buf[:0], v...)
	return value, true, closer.Close()
}

// Durable looks key up in the durable state, which is what a crash would leave. The value is freshly allocated.
func (e *Engine) Durable(key []byte) (value []byte, ok bool, err error) {
	it, err := e.db.NewIter(&pebble.IterOptions{OnlyReadGuaranteedDurable: true})
	if err != nil {
		return nil, false, e.check(err)
	}
	if it.SeekPrefixGE(key) && string(it.Key()) == string(key) {
		v, verr := it.ValueAndErr()
		value, ok, err = append([]byte{}, v...), verr == nil, verr
	}
	if err == nil {
		err = it.Error()
	}
	if cerr := it.Close(); err == nil {
		err = cerr
	}
	return value, ok && err == nil, e.check(err)
}

// NewBatch returns an empty batch. It must be closed.
func (e *Engine) NewBatch() *Batch { return &Batch{b: e.db.NewBatch()} }

// Apply makes the batch visible, all of it or, on error, nothing. The batch can be Reset and used again afterwards.
func (e *Engine) Apply(b *Batch) error {
	if err := e.scheduler.crowded(e.db); err != nil {
		return fmt.Errorf("storage: apply: %w", err)
	}
	e.applied.Add(int64(b.Bytes()))
	err := e.db.Apply(b.b, pebble.NoSync)
	e.generation.Add(1)
	e.pool.drain()
	if err != nil {
		return fmt.Errorf("storage: apply: %w", e.check(err))
	}
	return nil
}

// Flush makes everything applied so far durable.
func (e *Engine) Flush() error {
	if err := e.db.Flush(); err != nil {
		return fmt.Errorf("storage: flush: %w", e.check(err))
	}
	return nil
}

// Compact rewrites the tables that hold keys of s, so that deleted bytes are removed from the disk. Reads and writes may run at the same
// time. It stops early when ctx ends.
func (e *Engine) Compact(ctx context.Context, s Span) error {
	if s.Empty() {
		return nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	damaged := e.scheduler.sound // a compaction that is asked for would wait for those that begin again and again
	defer context.AfterFunc(damaged, func() { cancel(context.Cause(damaged)) })()
	if err := e.db.Compact(ctx, s.Start, s.upper(), false); err != nil {
		if damaged.Err() != nil {
			err = context.Cause(damaged)
		}
		return fmt.Errorf("storage: compact: %w", e.check(err))
	}
	e.generation.Add(1)
	e.pool.drain()
	return nil
}

// DiskBytes returns the space that the engine's files take.
func (e *Engine) DiskBytes() int64 { return e.Metrics().DiskBytes }

// Close waits for background work and closes the files. Batches that were not flushed are lost. Every iterator, snapshot and batch must
// be closed before.
func (e *Engine) Close() error {
	e.waste.close()
	e.generation.Add(1)
	e.pool.drain()
	err := errors.Join(e.db.Close(), e.watcher.Close())
	e.cache.Unref()
	if err != nil {
		return fmt.Errorf("storage: close: %w", corruptError(err))
	}
	return nil
}

// Metrics are an engine's numbers for monitoring.
type Metrics struct {
	DiskBytes          int64 // space that all files take
	Flushes            int64
	Compactions        int64
	SlowOperations     int64 // how often a disk operation was found to take longer than a second
	ObsoleteTableBytes int64 // of DiskBytes: replaced, about to be deleted or held by iterators and snapshots
}

// Metrics returns the engine's numbers.
func (e *Engine) Metrics() Metrics {
	e.pool.drain() // idle iterators must not keep replaced tables on the disk
	m := e.db.Metrics()
	return Metrics{
		DiskBytes:          int64(m.DiskSpaceUsage()),
		Flushes:            m.Flush.Count,
		Compactions:        m.Compact.Count,
		SlowOperations:     e.slowOperations.Load(),
		ObsoleteTableBytes: int64(m.Table.Local.ZombieSize + m.Table.Local.ObsoleteSize),
	}
}

// logAdapter passes pebble's log lines to slog.
type logAdapter struct{ e *Engine }

// Infof implements pebble.Logger.
func (l logAdapter) Infof(format string, args ...any) {
	if l.e.log.Enabled(context.Background(), slog.LevelDebug) {
		l.e.log.Debug(fmt.Sprintf(format, args...))
	}
}

// Errorf implements pebble.Logger.
func (l logAdapter) Errorf(format string, args ...any) { l.e.log.Warn(fmt.Sprintf(format, args...)) }

// Fatalf implements pebble.Logger: it does not return. A panic here would hide the reason behind a trace.
func (l logAdapter) Fatalf(format string, args ...any) {
	err := &fatalError{text: fmt.Sprintf("storage: "+format, args...)}
	for _, a := range args {
		if cause, ok := a.(error); ok {
			err.cause = cause
		}
	}
	l.e.fatal(corruptError(err))
	select {}
}

// fatalError is why pebble cannot go on.
type fatalError struct {
	text  string
	cause error
}

func (e *fatalError) Error() string { return e.text }
func (e *fatalError) Unwrap() error { return e.cause }
