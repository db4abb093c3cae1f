package authn

import (
	"encoding/binary"
	"net"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// turns is a gRPC connection whose reader yields the processor after some frames, and sooner while many goroutines wait for it. A frame of
// a few bytes can start a goroutine. A reader that always finds more frames would start thousands before any of them runs: that takes
// memory, and starves the other connections. A client that opens and resets streams as fast as it can could do that. Only the goroutine
// that reads the connection uses turns.
type turns struct {
	net.Conn
	queue *runQueue
	yield func() // lets others run

	left   uint32 // bytes of the preface or of a frame's payload that have not arrived yet
	head   [frameHeader]byte
	have   int // bytes of head
	frames int // since the last yield
	looked int // value of frames when the run queue was last checked
	small  bool
}

const (
	frameHeader   = 9
	framesPerTurn = 256     // a millisecond of pings; the scheduler itself would interrupt a reader only after ten
	framesPerLook = 32      // after that many frames, the reader yields if many goroutines wait
	smallFrame    = 256     // average bytes of a frame below which reads are kept small, because they hold many frames
	smallRead     = 2 << 10 // bytes
)

func takeTurns(c net.Conn) *turns {
	return &turns{Conn: c, queue: queue, yield: runtime.Gosched, left: uint32(len(http2Preface))}
}

// Read reads from the connection. If enough frames have been read, it yields first.
func (t *turns) Read(b []byte) (int, error) {
	if t.frames-t.looked >= framesPerLook {
		if t.looked = t.frames; t.frames >= framesPerTurn || t.queue.long() {
			t.frames, t.looked = 0, 0
			t.yield()
		}
	}
	if t.small {
		b = b[:min(len(b), smallRead)]
	}
	n, err := t.Conn.Read(b)
	frames := t.count(b[:n])
	t.frames += frames
	t.small = frames > 1 && frames*smallFrame > n
	return n, err
}

// runQueue reports whether more goroutines than usual wait for a processor. If readers yielded as often without such a queue, small
// requests would take a tenth longer, because fewer answers would be written together.
type runQueue struct {
	start  time.Time
	looked atomic.Int64 // nanoseconds after start
	many   atomic.Bool
}

const (
	queueLook     = time.Millisecond // between checks
	queuePerCPU   = 500              // goroutines: some ten milliseconds of work, some ten megabytes of stacks
	queueRunnable = "/sched/goroutines/runnable:goroutines"
)

var queue = newRunQueue() // the process has one

func newRunQueue() *runQueue { return &runQueue{start: time.Now()} }

func (q *runQueue) long() bool {
	now, looked := int64(time.Since(q.start)), q.looked.Load()
	if now-looked >= int64(queueLook) && q.looked.CompareAndSwap(looked, now) {
		sample := []metrics.Sample{{Name: queueRunnable}}
		metrics.Read(sample)
		q.many.Store(sample[0].Value.Uint64() > uint64(queuePerCPU*runtime.GOMAXPROCS(0)))
	}
	return q.many.Load()
}

// count returns the number of frame headers that end in b, the next bytes of the connection.
func (t *turns) count(b []byte) (frames int) {
	for len(b) > 0 {
		if skip := min(uint64(t.left), uint64(len(b))); skip > 0 {
			t.left -= uint32(skip)
			b = b[skip:]
			continue
		}
		n := copy(t.head[t.have:], b)
		t.have += n
		b = b[n:]
		if t.have == frameHeader {
			t.have, t.left = 0, binary.BigEndian.Uint32(t.head[:4])>>8
			frames++
		}
	}
	return frames
}
