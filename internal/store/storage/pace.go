package storage

import (
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A table writer may pause for pacePause once it has written paceBytes and worked for paceWork
// since its last pause.
const (
	paceBytes = 64 << 10
	paceWork  = 500 * time.Microsecond
	pacePause = 500 * time.Microsecond
)

// pacedTables is a file system wrapper that makes flushes and compactions yield to requests. Go
// lets a goroutine run for 10 ms at a time, and polls the network hardly more often than that while
// all processors are busy. Without pacing, each request on a small machine would wait that long
// several times.
type pacedTables struct {
	vfs.FS
	e *Engine
}

// Create implements vfs.FS.
func (p *pacedTables) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".sst") && !strings.HasSuffix(name, ".blob") {
		return f, err
	}
	return &pacedTable{File: f, e: p.e, pace: newPace(time.Now(), p.e.applied.Load())}, nil
}

type pacedTable struct {
	vfs.File
	e    *Engine
	pace pace
}

// Write implements vfs.File.
func (t *pacedTable) Write(b []byte) (int, error) {
	if t.pace.shouldPause(time.Now(), int64(len(b)), t.e.applied.Load()) && !t.e.scheduler.behind() {
		time.Sleep(pacePause)
		t.pace.since = time.Now()
	}
	return t.File.Write(b)
}

// pace decides when the writer of a table pauses.
type pace struct {
	since                   time.Time // time of the last pause
	written, writtenAtPause int64     // table size now and at the last pause
	appliedBefore           int64     // bytes applied to the engine when the table was started
}

func newPace(now time.Time, applied int64) pace { return pace{since: now, appliedBefore: applied} }

// shouldPause records n more written bytes and reports whether the writer should pause. The writer
// does not pause if no batches are being applied. The writer also does not pause if batches arrive
// at more than half the rate at which the table grows, because pausing would cause a write stall.
func (p *pace) shouldPause(now time.Time, n, applied int64) bool {
	p.written += n
	incoming := applied - p.appliedBefore
	if p.written-p.writtenAtPause < paceBytes || now.Sub(p.since) < paceWork || incoming == 0 || 2*incoming > p.written {
		return false
	}
	p.since, p.writtenAtPause = now, p.written
	return true
}
