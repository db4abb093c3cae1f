package turns

import (
	"container/list"
	"context"
	"errors"
	"runtime"
	"time"
)

// Costs are measured in the bytes that work reads.
const (
	Row   = 512      // the cost of a row, without its value
	Small = 64 << 10 // the cost up to which work needs no turn
)

// Caller says whose work it is.
type Caller struct {
	Queue      *Queue // if nil, the work never waits
	Client     string // the name under which all hosts of an application share one place
	Host       string
	Connection any   // comparable
	Limit      int   // if not 0, the most concurrent turns of Client
	Meter      Meter // the initial value of Work.Meter
}

// Connected returns the time at which the caller's connection was accepted, or the zero time.
func (c Caller) Connected() time.Time {
	if conn, ok := c.Connection.(interface{ Accepted() time.Time }); ok {
		return conn.Accepted()
	}
	return time.Time{}
}

// A Meter counts the time of turns. Its method is called with the queue locked, and must not block.
type Meter interface{ Worked(time.Duration) }

// The states of a Work in its queue.
type state uint8

const (
	idle       state = iota
	waiting          // in the tree of flows
	away             // like waiting, but its goroutine is doing something else
	continuing       // in Queue.paused
	running
)

// Work is the claim of one request on its caller's turns. It must be used by one goroutine at a time.
// A nil Work never waits and is never canceled.
type Work struct {
	// Caller is read whenever the work joins the queue.
	Caller Caller
	// OnWait, if not nil, is called before each wait.
	OnWait func()
	// Meter, if not nil, receives the duration of each turn.
	Meter Meter

	ctx     context.Context // of the latest Do or Take
	spent   int
	checkAt int           // the value of spent above which Spend checks for a turn and for the caller
	large   bool          // the work has exceeded Small
	held    bool          // the work has a turn
	queued  bool          // the work has joined the queue since the last End
	stopped bool          // Spend has failed in the current attempt
	started chan struct{} // capacity 1; signaled when a turn begins

	interrupt <-chan struct{}
	stepwise  bool // see Stepwise

	// Queue.mu guards these fields.
	state state
	ahead bool      // the next turn has precedence
	since time.Time // start of the turn
	flow  *flow
	place *list.Element
	steps steps
}

// ErrInterrupted is returned when the channel of Work.InterruptOn ends a wait.
var ErrInterrupted = errors.New("the wait for a turn was interrupted")

// errStopped unwinds a read. Do never returns it.
var errStopped = errors.New("the read must wait for its turn, or its caller has gone")

// Begin returns the work of a new request. The caller must call End.
func Begin(c Caller) *Work { return &Work{Caller: c, Meter: c.Meter, checkAt: Small} }

type workKey struct{}

// With returns a context in which the store counts its reads as part of w, and leaves w its turn. The
// context must not be used concurrently.
func With(ctx context.Context, w *Work) context.Context { return context.WithValue(ctx, workKey{}, w) }

// From returns the work of a context, or nil.
func From(ctx context.Context) *Work {
	w, _ := ctx.Value(workKey{}).(*Work)
	return w
}

// InterruptOn makes Do and Take return ErrInterrupted if they receive from c while they wait. The work
// then keeps its place in the queue.
func (w *Work) InterruptOn(c <-chan struct{}) {
	if w != nil {
		w.interrupt = c
	}
}

// Stepwise declares that all turns of w are short steps. Other work counts as steps only after a turn
// that has ended with Yield. It must be called before the first turn.
func (w *Work) Stepwise() {
	if w != nil {
		w.stepwise = true
	}
}

// Do calls read, which reports its cost to Spend. If Spend fails for lack of a turn, Do waits for a
// turn and calls read again. The turn continues after Do has returned.
func (w *Work) Do(ctx context.Context, read func() error) error {
	if w == nil {
		return read()
	}
	for w.ctx = ctx; ; {
		if w.large {
			if err := w.Take(ctx); err != nil {
				return err
			}
		}
		w.stopped = false
		if err := read(); !w.stopped {
			return err
		}
	}
}

// Spend counts cost within Do. It never waits. If it returns an error, the read must return at once,
// and Do discards its result.
func (w *Work) Spend(cost int) error {
	if w == nil {
		return nil
	}
	if w.spent += cost; w.spent <= w.checkAt {
		return nil
	}
	return w.check()
}

// Spent returns the cost since Begin or End, including abandoned reads.
func (w *Work) Spent() int { return w.spent }

func (w *Work) check() error {
	w.large = true
	if w.stopped || w.ctx.Err() != nil || !w.held && !w.join(false) {
		w.stopped = true
		return errStopped
	}
	w.checkAt = w.spent + Small
	return nil
}

// Expect is like Take for work that is about to have the given cost, unless that cost is small.
func (w *Work) Expect(ctx context.Context, cost int64) error {
	if cost <= Small {
		return nil
	}
	return w.Take(ctx)
}

// Take waits until w has a turn. It fails if ctx is done.
func (w *Work) Take(ctx context.Context) error {
	if w == nil {
		return nil
	}
	w.ctx, w.large = ctx, true
	if err := ctx.Err(); err != nil || w.held || w.join(true) {
		return err
	}
	w.Waiting()
	q, since := w.Caller.Queue, time.Now()
	select {
	case <-w.started:
	case <-w.interrupt:
		if !q.stopWaiting(w, true) {
			return ErrInterrupted
		}
	case <-ctx.Done():
		if q.overloaded(true); q.stopWaiting(w, false) {
			q.release(w, false, 0)
		}
		return ctx.Err()
	}
	if Late(ctx, since) {
		q.overloaded(false)
	}
	w.begin()
	return nil
}

// Waiting calls OnWait. It precedes each wait for a turn or for memory.
func (w *Work) Waiting() {
	if w != nil && w.OnWait != nil {
		w.OnWait()
	}
}

// join reports whether w gets a turn at once. Otherwise w waits in the queue if stay is set.
func (w *Work) join(stay bool) bool {
	if w.Caller.Queue == nil {
		return true
	}
	if w.started == nil {
		w.started = make(chan struct{}, 1)
	}
	w.discardSignal()
	if w.queued = true; !w.Caller.Queue.request(w, stay) {
		return false
	}
	w.begin()
	return true
}

func (w *Work) discardSignal() {
	select {
	case <-w.started:
	default:
	}
}

// begin lets the goroutines that are already runnable go first. A turn causes work outside the queue,
// such as encrypting its response, and short turns would otherwise pile that work up in the scheduler.
func (w *Work) begin() {
	w.held = true
	runtime.Gosched()
}

// Pause ends the turn of w, if it has one, before a wait for a quorum, for memory or for the network.
// The next turn has precedence, so that work that has begun also finishes. Pause reports whether w had
// a turn.
func (w *Work) Pause() bool {
	if w == nil || !w.held {
		return false
	}
	w.release(true, 0)
	return true
}

// Yield ends the turn of w, if it has one, after a step that has produced a result. The next step
// no longer counts as small. It waits like a new request, or runs beside a turn of its connection.
func (w *Work) Yield() { w.Rest(0) }

// Rest is like Yield, but the turn counts toward Caller.Limit for d longer.
func (w *Work) Rest(d time.Duration) {
	if w != nil && w.queued {
		held := w.held
		w.release(false, d)
		w.queued = false
		w.steps.yielded = w.steps.yielded || held
	}
}

// Abandon is like End for work that has found during its turn that its caller has gone.
func (w *Work) Abandon() {
	if w != nil && w.held {
		w.Caller.Queue.overloaded(true)
	}
	w.End()
}

// End ends the turn of w, if it has one. Afterward, w can be used like a new Work.
func (w *Work) End() {
	if w != nil {
		w.Yield()
		w.spent, w.checkAt, w.large, w.ctx = 0, Small, false, nil
		w.steps = steps{}
	}
}

func (w *Work) release(ahead bool, rest time.Duration) {
	if w.held && w.ctx.Err() != nil {
		w.Caller.Queue.overloaded(true)
	}
	w.held = false
	w.Caller.Queue.release(w, ahead, rest)
}
