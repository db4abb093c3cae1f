package storage

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
)

// The categories with which Pebble creates tables and blob files.
const (
	flushCategory      vfs.DiskWriteCategory = "pebble-memtable-flush"
	compactionCategory vfs.DiskWriteCategory = "pebble-compaction"
	rewriteCategory    vfs.DiskWriteCategory = "pebble-blob-file-rewrite"
)

const (
	// tightBytes is the free space below which the largest compaction might not fit.
	tightBytes = 2 << 30
	// maxBlobBytes bounds a blob file that a compaction writes: twice the largest target size.
	maxBlobBytes = 8 * baseTableBytes

	spacePoll     = 20 * time.Millisecond // interval at which a waiting flush checks for space
	spacePatience = 3 * time.Second       // how long a flush waits before its callers get an error
	refusalPause  = 2 * time.Second       // delay of the next compaction after a refusal
	refusalMemory = time.Minute           // how long a refusal counts as recent
)

// refusal is a claim that failed.
type refusal struct {
	at  time.Time
	err error
}

func (r *refusal) recent() bool { return r != nil && time.Since(r.at) < refusalMemory }

// spaceFS is a file system wrapper that claims disk space for the tables and blob files.
//
// A flush waits until all of its output fits. A compaction claims space as it writes, because its
// output can be much smaller than its input. If a claim fails, the compaction fails and Pebble
// deletes the output. Pebble cannot abandon a blob file, so such a file is claimed in advance.
type spaceFS struct {
	vfs.FS
	e *Engine
}

// claims holds an engine's share of the volume.
type claims struct {
	*diskspace.Volume
	waiting atomic.Pointer[refusal] // set while a flush or a blob file waits for space
	refused atomic.Pointer[refusal] // the last compaction that did not fit
	inline  atomic.Pointer[refusal] // the last compaction that could not separate inline values
	loading atomic.Bool             // see Engine.Load

	// These fields are used only by the flush in progress.
	flush      *diskspace.Claim
	flushBytes int64

	mu      sync.Mutex // leaf lock
	outputs map[string]*output
}

// output is a file that a compaction or a blob file rewrite has created.
type output struct {
	claim *diskspace.Claim
	job   int
	ended bool
}

// Create implements vfs.FS.
func (s *spaceFS) Create(name string, category vfs.DiskWriteCategory) (_ vfs.File, err error) {
	c := &s.e.space
	f := new(claimedFile)
	switch category {
	case flushCategory:
		if f.claim, err = s.e.awaitFlushSpace(); err == nil {
			f.File, err = s.FS.Create(name, category)
		}
	case compactionCategory, rewriteCategory:
		f.claim, f.own, f.abortable = c.Claim(diskspace.Rewrite), true, strings.HasSuffix(name, ".sst")
		if !f.abortable {
			err = s.e.claimBlobFile(f.claim, category)
		}
		if err == nil {
			f.File, err = s.FS.Create(name, category)
		}
		if err = abandoned(err); err != nil {
			f.claim.Release()
			break
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.outputs[name] = &output{claim: f.claim}
	default:
		return s.FS.Create(name, category)
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

// abandoned turns ENOSPC into a refusal. Another program can take space that has been claimed.
func abandoned(err error) error {
	if errors.Is(err, syscall.ENOSPC) && !errors.Is(err, diskspace.ErrFull) {
		return fault.Advise(err, diskspace.ErrFull)
	}
	return err
}

// withOverhead returns an upper bound on the size of the files that contain n bytes of data.
func withOverhead(n int64) int64 { return n + n/16 + 64<<10 }

// awaitFlushSpace returns the claim of the current flush. It waits instead of failing, because Pebble
// retries a failed flush without a pause.
func (e *Engine) awaitFlushSpace() (*diskspace.Claim, error) {
	c := &e.space
	if c.flush != nil {
		return c.flush, nil
	}
	c.flush = c.Claim(diskspace.Flush)
	return c.flush, e.awaitSpace(func() error { return c.flush.Grow(withOverhead(c.flushBytes)) })
}

// awaitSpace repeats try for as long as it fails for lack of space, or until the engine is closed.
func (e *Engine) awaitSpace(try func() error) error {
	var own *refusal
	defer func() { e.space.waiting.CompareAndSwap(own, nil) }()
	for {
		err := abandoned(try())
		if !errors.Is(err, diskspace.ErrFull) {
			return err
		}
		if own == nil {
			own = &refusal{time.Now(), err}
			e.log.Warn("the storage engine is waiting for disk space", "error", err)
		}
		e.space.waiting.CompareAndSwap(nil, own) // repeated, because another writer may have stopped waiting
		select {
		case <-e.scheduler.stop:
			return err
		case <-time.After(spacePoll):
		}
	}
}

func (c *claims) flushEnded() {
	if c.flush != nil {
		c.flush.Release()
		c.flush = nil
	}
}

// claimBlobFile claims the largest size that a new blob file can reach.
func (e *Engine) claimBlobFile(claim *diskspace.Claim, category vfs.DiskWriteCategory) error {
	size := int64(maxBlobBytes)
	if category == rewriteCategory {
		l, err := e.layout()
		if err != nil {
			return err
		}
		size = l.blobs[e.blobs.input.Load()]
	}
	err := claim.Grow(withOverhead(size))
	if err != nil && category == compactionCategory && e.space.refused.Load().recent() {
		e.space.inline.Store(&refusal{time.Now(), err})
	}
	return err
}

// claimedFile is a table or blob file that is being written.
type claimedFile struct {
	vfs.File
	claim     *diskspace.Claim
	own       bool  // no other file uses the claim
	abortable bool  // a write may fail
	err       error // the first failure of an abortable file
}

// Write implements vfs.File.
func (f *claimedFile) Write(b []byte) (n int, err error) {
	if !f.abortable {
		f.claim.Wrote(len(b))
		return f.File.Write(b)
	}
	if f.err == nil {
		f.err = f.claim.Use(len(b))
	}
	if f.err == nil {
		n, err = f.File.Write(b)
		f.err = abandoned(err)
	}
	return n, f.err
}

// Close implements vfs.File.
func (f *claimedFile) Close() error {
	if f.own {
		defer f.claim.Trim()
	}
	return f.File.Close()
}

// created records the job that a file belongs to.
func (c *claims) created(job int, path string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if o := c.outputs[path]; o != nil {
		o.job = job
	}
}

// ended records the end of a compaction or a rewrite.
func (c *claims) ended(job int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, o := range c.outputs {
		o.ended = o.ended || o.job == job
	}
}

func (c *claims) release(path string, o *output) {
	o.claim.Release()
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.outputs, path)
}

// settle releases the claims of the jobs that have ended, once Pebble has deleted the files that
// these jobs made obsolete. The caller must not hold Pebble's locks.
func (e *Engine) settle() {
	c := &e.space
	c.mu.Lock()
	for path, o := range c.outputs {
		if o.ended {
			defer c.release(path, o)
		}
	}
	c.mu.Unlock()
	e.generation.Add(1)
	for began := time.Now(); e.deleting() && time.Since(began) < spacePatience; {
		time.Sleep(time.Millisecond)
	}
}

// deleting closes the idle iterators, which would keep obsolete files until the next write. It
// reports whether a tight volume is waiting for the deletion of such files.
func (e *Engine) deleting() bool {
	e.closing.RLock()
	defer e.closing.RUnlock()
	if e.closed {
		return false
	}
	if e.pool.drain(); !e.tight() {
		return false
	}
	m := dbOf(e).Metrics()
	return m.Table.Local.ObsoleteCount+m.BlobFiles.Local.ObsoleteCount > 0
}

func (e *Engine) tight() bool { return e.space.Available() < tightBytes }

// cramped reports whether compactions must run one at a time. Concurrent compactions could make
// each other fail. A running compaction also keeps the files that others have replaced, which no
// claim covers, and which could therefore raise the NOSPACE alarm.
func (e *Engine) cramped() bool { return e.space.Available() < 2*maxBlobBytes }

// refuse handles a compaction that did not fit. Pebble prefers other key ranges for a while.
func (e *Engine) refuse(err error) {
	if !e.space.refused.Swap(&refusal{time.Now(), err}).recent() {
		e.log.Warn("postponed a compaction of the storage engine", "error", err.Error()) // without Pebble's stack trace
	}
	pause := refusalPause
	if e.blobs.reclaiming.Load() > 0 {
		pause = compactionPoll // Compact continues with another piece
	}
	e.scheduler.delay(pause)
}

// Full returns diskspace.ErrFull if a flush has been waiting for space for several seconds. Optional
// writes should then be postponed, because they accumulate in memory.
func (e *Engine) Full() error {
	if w := e.space.waiting.Load(); w != nil && time.Since(w.at) > spacePatience {
		return w.err
	}
	return nil
}

// admit returns diskspace.ErrFull if Pebble would block a write until space has been freed.
func (e *Engine) admit() error {
	for e.space.waiting.Load() != nil && int64(dbOf(e).Metrics().MemTable.Size) >= stopMemTables*e.memTableBytes {
		if err := e.Full(); err != nil {
			return err
		}
		time.Sleep(spacePoll)
	}
	return nil
}

// admitTable returns diskspace.ErrFull if more flushes would stall writes, because the compactions
// of the flushed tables do not fit, or because an earlier flush has no space. Each queued flush would
// occupy a whole memtable, even if it is empty.
func (e *Engine) admitTable() error {
	if r := e.space.refused.Load(); r.recent() && dbOf(e).Metrics().Levels[0].Sublevels >= stopSublevels-stopMemTables {
		return r.err
	}
	for e.space.waiting.Load() != nil {
		if err := e.Full(); err != nil {
			return err
		}
		time.Sleep(spacePoll)
	}
	return nil
}

// Flush makes everything applied so far durable. If the volume has no space, Flush returns
// diskspace.ErrFull, and the engine remains usable.
func (e *Engine) Flush() error {
	var done <-chan struct{}
	err := e.admitTable()
	if err == nil {
		done, err = dbOf(e).AsyncFlush()
	}
	for ; err == nil; err = e.Full() {
		select {
		case <-done:
			return nil
		case <-time.After(compactionPoll):
		}
	}
	return fmt.Errorf("storage: flush: %w", e.check(err))
}

// Load calls fill, which writes a whole state into a new engine, and flushes the result. During the
// call, Apply returns diskspace.ErrFull for the first batch that would not leave the headroom free.
func (e *Engine) Load(fill func() error) error {
	e.space.loading.Store(true)
	defer e.space.loading.Store(false)
	if err := fill(); err != nil {
		return err
	}
	if err := e.Flush(); err != nil {
		return err
	}
	return e.lowerTables()
}

// admitLoaded checks the space for a batch of n bytes during Load. A small state needs less headroom.
func (e *Engine) admitLoaded(n int64) error {
	if !e.space.loading.Load() || !e.tight() {
		return nil
	}
	if err := e.admitTable(); err != nil {
		return err
	}
	return e.space.Require(withOverhead(n+int64(dbOf(e).Metrics().MemTable.Size)) + min(e.applied.Load(), diskspace.Headroom))
}

// separationPolicy returns the value separation policy for the next flush or compaction.
func (e *Engine) separationPolicy() pebble.ValueSeparationPolicy {
	p := e.blobs.policy()
	if e.space.refused.Load().recent() {
		p.MaxBlobReferenceDepth = never // compactions move references instead of copying values
	}
	if e.space.inline.Load().recent() {
		p.MinimumSize = never
	}
	return p
}
