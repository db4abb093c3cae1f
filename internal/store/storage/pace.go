package storage

import (
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The writer of a table may rest when it has written paceBytes and worked for paceWork since its last rest.
const (
	paceBytes = 64 << 10
	paceWork  = 500 * time.Microsecond
	paceRest  = 500 * time.Microsecond
)

// pacedTables is a file system on which flushes and compactions leave room for requests. Go lets a goroutine run for 10 ms at a time, and
// looks at the network hardly more often while all processors are busy: so on a small machine requests wait that long, several times each.
type pacedTables struct {
	vfs.FS
	e *Engine
}

// Create implements vfs.FS.
func (p *pacedTables) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".sst") {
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
	if t.pace.rests(time.Now(), int64(len(b)), t.e.applied.Load()) && !t.e.scheduler.behind() {
		time.Sleep(paceRest)
		t.pace.since = time.Now()
	}
	return t.File.Write(b)
}

// pace decides when the writer of one table rests.
type pace struct {
	since           time.Time // the last rest
	written, rested int64     // bytes of the table: now, and at the last rest
	appliedBefore   int64     // bytes that the engine had been given when the table was begun
}

func newPace(now time.Time, applied int64) pace { return pace{since: now, appliedBefore: applied} }

// rests is told of n more bytes. There is no rest while nobody writes, nor if batches come half as fast as the table grows: they would soon
// have to wait for it.
func (p *pace) rests(now time.Time, n, applied int64) bool {
	p.written += n
	came := applied - p.appliedBefore
	if p.written-p.rested < paceBytes || now.Sub(p.since) < paceWork || came == 0 || 2*came > p.written {
		return false
	}
	p.since, p.rested = now, p.written
	return true
}
