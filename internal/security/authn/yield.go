package authn

import (
	"encoding/binary"
	"net"
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http2"
)

// yieldingConn wraps a gRPC connection so that its reader yields the processor after a number of
// frames, or sooner if many goroutines are runnable. A yieldingConn must be used only by the
// goroutine that reads the connection.
//
// A frame of a few bytes can start a goroutine. A reader that always finds more frames would start
// thousands of goroutines before any of them runs, which consumes memory and starves other
// connections. A client could trigger this starvation by rapidly opening and resetting streams.
// Readers that mostly see resets therefore yield one at a time, and the others among them sleep.
// They do not use the queue of expensive work, where they could delay a renewal for a whole scan.
type yieldingConn struct {
	net.Conn
	queue *runQueue
	yield func() // lets other goroutines run

	left      uint32 // bytes remaining in the preface or the current frame's payload
	head      [frameHeader]byte
	have      int // bytes filled in head
	frames    int // frames read since the last yield
	resets    int // those of frames that reset a stream
	lastCheck int // value of frames when the run queue was last checked
	small     bool
}

const (
	frameHeader    = 9
	resetShare     = 4       // a reader mostly sees resets if at least one of this many frames is a reset
	framesPerTurn  = 256     // about 1 ms of pings; the scheduler would preempt the reader only after 10 ms
	framesPerCheck = 32      // frames between checks of the run queue
	smallFrame     = 256     // average frame size below which reads are capped, because each holds many frames
	smallRead      = 2 << 10 // bytes
)

func newYieldingConn(c net.Conn) *yieldingConn {
	return &yieldingConn{Conn: c, queue: queue, yield: runtime.Gosched, left: uint32(len(http2Preface))}
}

// Read reads from the connection. If the frame limit has been reached, Read first yields the
// processor.
func (t *yieldingConn) Read(b []byte) (int, error) {
	if t.frames-t.lastCheck >= framesPerCheck {
		if t.lastCheck = t.frames; t.frames >= framesPerTurn || t.queue.long() {
			t.endTurn()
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

func (t *yieldingConn) endTurn() {
	if t.resets*resetShare >= t.frames {
		t.queue.resetting.Lock()
		defer t.queue.resetting.Unlock()
	}
	t.frames, t.resets, t.lastCheck = 0, 0, 0
	t.yield()
}

// runQueue reports whether unusually many goroutines are waiting for a processor. Frequent yielding
// with a short run queue would increase the latency of small requests by 10%, because fewer
// responses would be batched.
type runQueue struct {
	start     time.Time
	lastCheck atomic.Int64 // nanoseconds after start
	many      atomic.Bool
	resetting sync.Mutex // held by a reader that mostly sees resets while it yields
}

const (
	queueCheckInterval = time.Millisecond // interval between checks
	queuePerCPU        = 500              // runnable goroutines: tens of milliseconds of work and tens of megabytes of stacks
	queueRunnable      = "/sched/goroutines/runnable:goroutines"
)

var queue = newRunQueue() // shared by the whole process

func newRunQueue() *runQueue { return &runQueue{start: time.Now()} }

func (q *runQueue) long() bool {
	now, looked := int64(time.Since(q.start)), q.lastCheck.Load()
	if now-looked >= int64(queueCheckInterval) && q.lastCheck.CompareAndSwap(looked, now) {
		sample := []metrics.Sample{{Name: queueRunnable}}
		metrics.Read(sample)
		q.many.Store(sample[0].Value.Uint64() > uint64(queuePerCPU*runtime.GOMAXPROCS(0)))
	}
	return q.many.Load()
}

// count consumes b, the next bytes of the connection, and returns the number of frame headers
// completed.
func (t *yieldingConn) count(b []byte) (frames int) {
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
			if frames++; http2.FrameType(t.head[3]) == http2.FrameRSTStream {
				t.resets++
			}
		}
	}
	return frames
}
