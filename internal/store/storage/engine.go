// Package storage is an ordered key-value store on disk. It is the only package that imports
// Pebble.
//
// It provides atomic batches, point reads, prefix-aware iterators, snapshots, and reads of the
// durable state. It does not interpret the data, and encryption is done by Options.Encrypt.
// It has no write-ahead log, because the Raft log serves that purpose: a batch is atomic and
// visible when Apply returns, but is durable only after the next Flush.
//
// # Invariants
//
//   - After a crash, the engine contains the state as of some batch in Apply order. It never
//     contains a partial batch, or a later batch without an earlier one.
//   - Keys are ordered by bytes.Compare and must start with a byte below 0xff.
//   - Flushes and compactions claim their disk space first. A refused claim is never fatal.
//   - Options.OnFatal is called once after a failed background write or sync, and Options.OnCorrupt
//     is called when a corrupt block is found. Data from a corrupt block is never returned.
//
// # Prefixes
//
// Options.Split defines the prefix of a key and documents the rules for prefixes. Filters are built
// on prefixes, SeekPrefixGE searches within one prefix, and NextPrefix skips to the next prefix. A
// key without a suffix is its own prefix.
//
// # Lock order
//
// Engine.staging is acquired before Engine.applying, and both before Pebble's locks.
// The locks of the iterator pool, the cache, the blob files and the waste tracker are leaf locks.
package storage

import (
	"cmp"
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

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/fdlimit"
	"holdfast.dev/holdfast/internal/base/maxprocs"
)

// Default sizes in bytes, used when the corresponding option is 0.
const (
	DefaultCacheBytes    = 64 << 20
	DefaultMemTableBytes = 16 << 20
)

const (
	formatVersion  = pebble.FormatTableFormatV6
	blockBytes     = 8 << 10 // a point read loads and decrypts one block; small blocks halve that cost and barely slow long scans
	filterBits     = bloom.FilterPolicy(10)
	baseTableBytes = 16 << 20
	keptBatchBytes = 4 << 20 // a batch keeps this much memory when it is reset

	// Flushed tables overlap, so compacting them rewrites the entire base level. The base level is
	// small because a deletion frees no space until it has left that level.
	compactSublevels = 4
	baseLevelBytes   = 64 << 20

	// Writes stall at this many unflushed memtables or uncompacted L0 sublevels.
	stopMemTables = 4
	stopSublevels = 24
)

// ErrCorrupt is wrapped by every error caused by stored data that fails verification.
var ErrCorrupt = fault.New(fault.Corrupt, "stored data is corrupt")

// Options configures an engine's location, memory limits and callbacks.
type Options struct {
	FS  vfs.FS // defaults to the operating system's file system
	Dir string
	// Encrypt, if set, returns an encrypting view of a file system. The engine applies it to FS, so
	// that it can resume a partial write below the encryption. If Encrypt is nil, no write is resumed,
	// because FS may itself be such a view.
	Encrypt func(vfs.FS) vfs.FS
	// Space is the volume that the engine shares with other writers. It defaults to the volume of Dir.
	Space *diskspace.Volume
	// Jobs, if set, counts the running flushes and compactions.
	Jobs *maxprocs.Jobs

	CacheBytes    int64 // size to which the block cache can grow; see FitCache. Defaults to DefaultCacheBytes
	MemTableBytes int64 // unflushed bytes that trigger a flush; defaults to DefaultMemTableBytes

	// Split returns the length of the prefix of key. If it is nil, the prefix is the whole key. A
	// prefix that has suffixes must not be a prefix of another prefix and must not end in 0xff, and
	// Split must still return its full length when its last byte is incremented. Split is part of
	// the key format and must never change for an existing directory.
	Split func(key []byte) int

	// Fences are ascending keys that no table of a large store spans, so that a compaction does not
	// rewrite the key ranges that have not changed.
	Fences [][]byte

	Logger *slog.Logger // defaults to slog.Default()

	// OnFatal is called at most once, when the engine can no longer guarantee durability or
	// correctness. OnFatal should terminate the process. It runs on an engine goroutine and must
	// not call the engine. After OnFatal returns, the goroutine may block forever while holding
	// Pebble's locks. Any other engine call, including Close, may therefore block, and the owner
	// must not wait for engine calls to return. If OnFatal is nil, the engine panics.
	OnFatal func(error)

	// OnCorrupt is called whenever stored data fails verification. Operations that need that data
	// keep failing with ErrCorrupt, but the remaining data can still be read and written. OnCorrupt
	// must not call the engine or block. If it is nil, OnFatal is called instead.
	OnCorrupt func(error)

	// MakeDurable, if set, is called during Open with the path of each MANIFEST file and must make
	// that file's content durable. A previous process may have failed to sync the file, in which
	// case syncing again is not enough (see seal.Rewrite). Pebble relies on these files when it
	// reports what has been flushed.
	MakeDurable func(path string) error

	// Intact, if set, is called during Open and reports whether the content is free from any suspicion
	// of corruption. If it returns false, the engine deletes no table or blob file of an earlier run.
	Intact func(Reader) bool

	// OnFlushed, if set, is called after each flush or ingestion has become durable. It must not
	// call the engine.
	OnFlushed func()

	// Simulated is for an engine in a testing/synctest bubble, whose files must not depend on chance.
	// Each compaction then waits until all other goroutines are blocked, and Pebble does not sample
	// reads to choose compactions.
	Simulated bool
}

// Engine is an open storage directory. It is safe for concurrent use.
type Engine struct {
	handles   any // see handlesOf
	fs        vfs.FS
	dir       string
	fences    [][]byte
	blobs     blobFiles
	log       *slog.Logger
	onFatal   func(error)
	onCorrupt func(error)
	onFlushed func()
	fatalOnce sync.Once

	watcher        io.Closer // disk health checker
	slowOperations atomic.Int64
	writeStalls    atomic.Int64
	failedRead     atomic.Pointer[error] // the latest one; see readFailed

	// generation changes whenever an older iterator would miss new data or keep removed files open.
	generation atomic.Uint64
	pool       iteratorPool

	space         claims
	memTableBytes int64
	compacting    chan struct{} // held by Compact, so that concurrent calls do not compete for space

	sorts atomic.Int64 // number of temporary files that sorters have created

	staging  sync.Mutex   // held while the tables of a batch are written and ingested
	copies   []string     // the final names of those tables; guarded by staging
	applying sync.RWMutex // held for reading by a batch in memory, and for writing by an ingestion

	closing sync.RWMutex // held for reading by background jobs while they call Pebble
	closed  bool

	scheduler *scheduler
	waste     *wasteTracker
	applied   atomic.Int64 // total size of all applied batches in bytes
}

// Open opens the directory, creating it if it does not exist.
func Open(o Options) (*Engine, error) { return open(o, true) }

func open(o Options, compactions bool) (*Engine, error) {
	if o.MemTableBytes == 0 {
		o.MemTableBytes = DefaultMemTableBytes
	}
	if o.Logger == nil {
		o.Logger = slog.Default()
	}
	h := &handles{cache: newBlockCache(cmp.Or(o.CacheBytes, DefaultCacheBytes), runtime.GOMAXPROCS(0))}
	e := &Engine{log: o.Logger, fences: o.Fences, onFatal: o.OnFatal, onCorrupt: o.OnCorrupt, onFlushed: o.OnFlushed, handles: h}
	e.scheduler, e.compacting = newScheduler(e.settle, e.rewritesOverdue, e.cramped), make(chan struct{}, 1)
	e.scheduler.simulated = o.Simulated
	if o.FS == nil {
		o.FS = vfs.Default
	}
	if o.Space == nil {
		o.Space = diskspace.New(o.FS, o.Dir)
	}
	e.space.Volume, e.space.outputs, e.memTableBytes = o.Space, map[string]*output{}, o.MemTableBytes
	if o.Encrypt != nil {
		o.FS = o.Encrypt(&resumingFS{o.FS, e})
	}
	names, err := o.FS.List(o.Dir)
	if err == nil || errors.Is(err, os.ErrNotExist) {
		err = o.makeDurable(names)
	}
	if err != nil {
		h.cache.Unref()
		return nil, fmt.Errorf("storage: failed to sync the files from the previous run: %w", corruptError(err))
	}
	// Pebble enables disk health checks only for its default file system.
	watched, watcher := vfs.WithDiskHealthChecks(o.FS, slowOperation, nil, e.slow)
	e.watcher = watcher
	held := holdFiles(watched, o.Dir, names)
	o.FS = &dirSyncFS{&blobFS{&spaceFS{&pacedTables{&tableFS{held, e}, e}, e}, e}, e}
	po := pebbleOptions(e, o)
	po.DisableAutomaticCompactions, po.DisableTableStats = !compactions, !compactions
	db, err := pebble.Open(o.Dir, po)
	if err == nil {
		if err = checkBlobFiles(db, o.FS, o.Dir); err != nil {
			err = errors.Join(err, db.Close())
		}
	}
	if err != nil {
		h.cache.Unref()
		if errors.Is(err, os.ErrNotExist) { // a table listed in the MANIFEST is missing; a missing directory would have been created
			err = fmt.Errorf("%w: %w", ErrCorrupt, err)
		}
		return nil, errors.Join(fmt.Errorf("storage: open: %w", corruptError(err)), watcher.Close())
	}
	h.db, e.fs, e.dir, e.waste = db, o.FS, o.Dir, newWasteTracker(e.compactWasted)
	h.options = po.Clone()
	h.options.EnsureDefaults()
	e.blobs.enabled.Store(db.FormatMajorVersion() >= pebble.FormatValueSeparation)
	if o.Intact == nil || o.Intact(e) {
		if err := held.release(); err != nil {
			e.log.Warn("failed to delete obsolete files", "error", err) // retried at the next start
		}
	}
	e.scheduler.opened()
	return e, nil
}

func (o *Options) makeDurable(names []string) error {
	if o.MakeDurable == nil {
		return nil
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

func pebbleOptions(e *Engine, o Options) *pebble.Options {
	po := &pebble.Options{
		FS:                          o.FS,
		Cache:                       handlesOf(e).cache.Cache,
		Comparer:                    newComparer(o.Split),
		DisableWAL:                  true,
		FormatMajorVersion:          formatVersion,
		MemTableSize:                uint64(o.MemTableBytes),
		MemTableStopWritesThreshold: stopMemTables,
		MaxOpenFiles:                fdlimit.Current().Tables(),
		L0CompactionThreshold:       2 * compactSublevels, // Pebble counts each sublevel twice
		L0StopWritesThreshold:       stopSublevels,
		LBaseMaxBytes:               baseLevelBytes,
		CompactionConcurrencyRange:  func() (int, int) { return 1, 2 },
		Logger:                      logAdapter{e},
		AllocatorSizeClasses:        allocatorClasses(),
		EventListener:               listener(e, o.Jobs),
	}
	po.Experimental.CompactionScheduler = e.scheduler
	po.Experimental.ValueSeparationPolicy = e.separationPolicy
	po.Experimental.SpanPolicyFunc = e.spanPolicy
	po.Experimental.DisableIngestAsFlushable = func() bool { return true } // needs a write-ahead log
	if o.Simulated {
		po.Experimental.ReadSamplingMultiplier = -1
	}
	profile := compression()
	for i := range po.Levels {
		po.Levels[i] = pebble.LevelOptions{
			BlockSize:      blockBytes,
			IndexBlockSize: 256 << 10,
			FilterPolicy:   filterBits,
			FilterType:     pebble.TableFilter,
			Compression:    func() *sstable.CompressionProfile { return profile },
		}
		po.TargetFileSizes[i] = baseTableBytes << min(i, 2)
	}
	return po
}

// allocatorClasses returns the size classes of Go's allocator near the block size. A block that is
// slightly larger than a size class wastes cache memory. With cgo, the cache uses malloc instead,
// which fragments more, so the binary should be built without cgo.
func allocatorClasses() []int {
	return []int{6144, 6528, 6784, 6912, 8192, 9472, 9728, 10240, 10880, 12288, 13568, 14336, 16384}
}

func listener(e *Engine, jobs *maxprocs.Jobs) *pebble.EventListener {
	stale := func() { e.generation.Add(1) }
	return &pebble.EventListener{
		BackgroundError: e.backgroundError,
		DataCorruption: func(info pebble.DataCorruptionInfo) {
			e.readFailed(info.Details)
			e.report(fmt.Errorf("storage: table %s: %w", info.Path, corruptError(info.Details)))
		},
		TableCreated:    func(info pebble.TableCreateInfo) { e.space.created(info.JobID, info.Path) },
		BlobFileCreated: func(info pebble.BlobFileCreateInfo) { e.space.created(info.JobID, info.Path) },
		TableIngested:   e.ingested,
		FlushBegin: func(info pebble.FlushInfo) {
			jobs.Add(1)
			e.space.flushBytes = int64(info.InputBytes)
		},
		FlushEnd: func(info pebble.FlushInfo) {
			jobs.Add(-1)
			e.space.flushEnded()
			stale()
			e.scheduler.flushed(info)
			if info.Err == nil && e.onFlushed != nil {
				e.onFlushed()
			}
		},
		CompactionBegin: func(pebble.CompactionInfo) { jobs.Add(1) },
		CompactionEnd: func(info pebble.CompactionInfo) {
			jobs.Add(-1)
			stale()
			e.space.ended(info.JobID)
			e.blobs.changed()
			e.scheduler.compacted(info)
		},
		BlobFileRewriteBegin: func(info pebble.BlobFileRewriteInfo) { e.blobs.input.Store(uint64(info.Input.DiskFileNum)) },
		BlobFileRewriteEnd:   e.blobRewritten,
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			if e.space.loading.Load() { // a load is meant to write as fast as the engine can
				return
			}
			e.writeStalls.Add(1)
			e.log.Warn("writes are stalled by the storage engine", "reason", info.Reason)
		},
	}
}

// backgroundError handles the failure of a flush or compaction.
func (e *Engine) backgroundError(err error) {
	if errors.Is(err, context.Canceled) || errors.Is(err, pebble.ErrCancelledCompaction) {
		return
	}
	if errors.Is(err, diskspace.ErrFull) {
		e.refuse(err)
		return
	}
	err = corruptError(err)
	if errors.Is(err, ErrCorrupt) {
		e.scheduler.reportCorruption(err)
	}
	e.report(fmt.Errorf("storage: background operation failed: %w", err))
}

// slowOperation is the duration above which a write or sync is considered slow. A slow operation is
// reported every two seconds until it completes.
const slowOperation = time.Second

// slow is called while a slow disk operation is still in progress.
func (e *Engine) slow(info vfs.DiskSlowInfo) {
	e.slowOperations.Add(1)
	e.log.Warn("disk is slow", "operation", info.OpType.String(), "file", filepath.Base(info.Path), "duration", info.Duration)
}

// fatal reports err to Options.OnFatal. Only the first call has an effect.
func (e *Engine) fatal(err error) {
	e.fatalOnce.Do(func() {
		e.log.Error("fatal storage error", "error", err)
		if e.onFatal == nil {
			panic(err)
		}
		e.onFatal(err)
	})
}

// report passes corruption errors, which the engine survives, to OnCorrupt, and treats all other
// errors as fatal.
func (e *Engine) report(err error) {
	if e.onCorrupt == nil || fault.From(err).Kind != fault.Corrupt {
		e.fatal(err)
		return
	}
	e.onCorrupt(err)
}

// check returns err, first reporting it if it indicates corruption.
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

// corruptError wraps err with ErrCorrupt if Pebble or the underlying file system reports that data
// failed verification.
func corruptError(err error) error {
	if err != nil && (pebble.IsCorruptionError(err) || fault.From(err).Kind == fault.Corrupt) && !errors.Is(err, ErrCorrupt) {
		return fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return err
}

// Get appends the value of key to buf[:0] and returns it. If the key does not exist, ok is false.
func (e *Engine) Get(key, buf []byte) (value []byte, ok bool, err error) {
	value, ok, err = get(dbOf(e), key, buf)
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

// Durable looks up key in the durable state, that is, the state that would survive a crash. The
// value is newly allocated.
func (e *Engine) Durable(key []byte) (value []byte, ok bool, err error) {
	it, err := dbOf(e).NewIter(&pebble.IterOptions{OnlyReadGuaranteedDurable: true})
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
func (e *Engine) NewBatch() *Batch {
	return &Batch{b: dbOf(e).NewBatch(pebble.WithMaxRetainedSizeBytes(keptBatchBytes))}
}

// Apply makes the batch visible atomically. On error, none of it is applied. The batch can then be
// Reset and reused.
func (e *Engine) Apply(b *Batch) error {
	if err := cmp.Or(e.checkCapacity(), e.admitLoaded(int64(b.Bytes())), e.admit()); err != nil {
		return fmt.Errorf("storage: apply: %w", err)
	}
	e.applied.Add(int64(b.Bytes()))
	e.scheduler.applied(b)
	err := e.commit(b)
	e.generation.Add(1)
	e.pool.drain()
	if err != nil {
		return fmt.Errorf("storage: apply: %w", e.check(err))
	}
	return nil
}

// commit passes the changes of b to Pebble.
func (e *Engine) commit(b *Batch) error {
	if len(b.runs) > 0 {
		defer func() { b.runs, b.runBytes = nil, 0 }() // an idle batch must not keep the rows' source alive
		if int64(b.runBytes) >= e.memTableBytes {
			if done, err := e.ingest(b); done || err != nil {
				return err
			}
		}
		if err := b.expand(); err != nil {
			return err
		}
	}
	e.applying.RLock()
	defer e.applying.RUnlock()
	return dbOf(e).Apply(batchOf(b), pebble.NoSync)
}

// Close waits for background work and closes the files. Unflushed batches are lost. All iterators,
// snapshots and batches must be closed first.
func (e *Engine) Close() error {
	e.waste.close()
	e.closing.Lock()
	e.closed = true
	e.closing.Unlock()
	e.generation.Add(1)
	e.pool.drain()
	err := errors.Join(dbOf(e).Close(), e.watcher.Close())
	e.settle()
	handlesOf(e).cache.Unref()
	if err != nil {
		return fmt.Errorf("storage: close: %w", corruptError(err))
	}
	return nil
}

// logAdapter forwards Pebble's log messages to slog.
type logAdapter struct{ e *Engine }

// Infof implements pebble.Logger.
func (l logAdapter) Infof(format string, args ...any) {
	if l.e.log.Enabled(context.Background(), slog.LevelDebug) {
		l.e.log.Debug(fmt.Sprintf(format, args...))
	}
}

// Errorf implements pebble.Logger.
func (l logAdapter) Errorf(format string, args ...any) { l.e.log.Warn(fmt.Sprintf(format, args...)) }

// Fatalf implements pebble.Logger. It reports a fatal error and never returns. It does not panic,
// because the stack trace would obscure the cause.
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

// fatalError is a fatal error reported by Pebble.
type fatalError struct {
	text  string
	cause error
}

func (e *fatalError) Error() string { return e.text }
func (e *fatalError) Unwrap() error { return e.cause }
