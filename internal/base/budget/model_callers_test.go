package budget_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wait"
)

// connection is a budget.Reader of the model.
type connection struct {
	m       *member
	caller  turns.Caller
	open    context.Context
	hangUp  context.CancelFunc
	stalled atomic.Bool
}

// connect returns a connection of one of a few clients and hosts.
func (m *member) connect() *connection {
	return m.connectAs(fmt.Sprint("client", m.dice.IntN(3)), fmt.Sprint("host", m.dice.IntN(3)))
}

func (m *member) connectAs(client, host string) *connection {
	c := &connection{m: m}
	c.caller = turns.Caller{Queue: m.queue, Client: client, Host: host, Connection: c}
	c.open, c.hangUp = context.WithCancel(m.life)

	m.mu.Lock()
	defer m.mu.Unlock()
	m.connections = append(m.connections, c)
	return c
}

func (c *connection) Caller() turns.Caller { return c.caller }

func (c *connection) Closed() bool { return c.open.Err() != nil }

// Close is called only by the budget.
func (c *connection) Close() error {
	if !c.stalled.Load() && !c.Closed() {
		c.m.t.Errorf("a connection of %s was cut, although it kept the pace", c.caller.Client)
	}
	c.hangUp()
	return nil
}

// list describes a request for a large answer.
type list struct {
	cost     time.Duration // of its turns
	pieces   int           // of one megabyte
	sized    bool          // it reserves all pieces at once
	grpc     bool          // each piece is freed when it has been read, and the answer is never ended
	patience time.Duration
}

func (l list) String() string {
	return fmt.Sprintf("asks for %d MiB and gives up after %v", l.pieces, l.patience)
}

// piece is a part of an answer that the transport holds.
type piece struct {
	data *[]byte
	pool *budget.Piece
}

func (p piece) put() { p.pool.Put(p.data) }

// call sends a list, and calls read before the client receives each piece.
func (m *member) call(c *connection, l list, read func(context.Context)) error {
	ctx, cancel := context.WithTimeout(c.open, l.patience)
	defer cancel()

	answer := m.budget.Begin(c)
	if err := m.build(ctx, c, l, answer); err != nil {
		answer.End()
		return err
	}
	if l.grpc {
		return m.sendPieces(ctx, c, answer, l.pieces, read)
	}

	defer answer.End()
	answer.Complete()
	for range l.pieces {
		if read(ctx); ctx.Err() != nil {
			return ctx.Err()
		}
		answer.Taken(megabyte)
	}
	return nil
}

// build computes an answer in its turn, and reserves its memory.
func (m *member) build(ctx context.Context, c *connection, l list, answer *budget.Answer) error {
	work := turns.Begin(c.caller)
	defer work.End()
	ctx = turns.With(ctx, work)
	if err := work.Take(ctx); err != nil {
		return err
	}

	parts := max(l.pieces, 1)
	if l.sized {
		parts = 1
		answer.Sized()
	}
	for range parts {
		if l.pieces > 0 {
			if err := answer.Grow(ctx, int64(l.pieces/parts)*megabyte); err != nil {
				return err
			}
		}
		m.checkLimits()
		if wait.For(ctx, l.cost/time.Duration(parts)); ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// sendPieces behaves like gRPC's transport, which frees the pieces of a canceled call, but drops the
// pieces of a closed connection.
func (m *member) sendPieces(ctx context.Context, c *connection, answer *budget.Answer, n int, read func(context.Context)) error {
	pieces := make([]piece, n)
	for i := range pieces {
		pieces[i].data, pieces[i].pool = answer.NewPiece(megabyte)
	}
	answer.Complete()

	for i, p := range pieces {
		if ctx.Err() == nil {
			read(ctx)
		}
		if c.Closed() {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.dropped = append(m.dropped, pieces[i:]...)
			break
		}
		p.put()
	}
	return ctx.Err()
}

func readQuickly(ctx context.Context) { wait.For(ctx, 2*time.Millisecond) }

// keepListing retries a list until it has had three answers, and then continues to compete with the
// callers that have not.
func (m *member) keepListing(d dice, c *connection, l list, served func()) {
	for answers := 0; !c.Closed(); {
		if m.call(c, l, readQuickly) == nil {
			answers++
		}
		if answers == 3 {
			served()
		}
		wait.For(c.open, d.between(0, 2*time.Second))
	}
}

// listWithoutRest always has a list under way.
func (m *member) listWithoutRest(d dice, c *connection, l list) {
	wait.For(c.open, d.between(0, time.Second))
	for !c.Closed() {
		_ = m.call(c, l, readQuickly) // it fails only at the end
	}
}

// keepPausing is a paused reader that returns on a new connection whenever it is cut.
func (m *member) keepPausing(d dice, c *connection) {
	m.pauseReading(d, c)
	for m.life.Err() == nil {
		m.pauseReading(d, m.connectAs(c.caller.Client, c.caller.Host))
	}
}

// pauseReading reads a part of an answer and then stalls, like curl with a pager.
func (m *member) pauseReading(d dice, c *connection) {
	l := d.list()
	l.patience = time.Hour
	if d.IntN(2) == 0 {
		l.pieces = largeShare / megabyte
	}
	wait.For(c.open, d.between(0, warmUp))

	left := d.IntN(min(l.pieces, 3))
	_ = m.call(c, l, func(ctx context.Context) { // it fails when the connection closes
		if left > 0 {
			left--
			readQuickly(ctx)
			return
		}
		c.stalled.Store(true)
		<-ctx.Done()
	})
}

// readSlowly reads one answer at more than twice the required pace.
func (m *member) readSlowly(d dice, c *connection, served func()) {
	l := d.list()
	l.patience = time.Hour
	if m.call(c, l, func(ctx context.Context) { wait.For(ctx, time.Second) }) == nil {
		served()
	}
}

// keepLeaving opens connections and closes each at a random moment of its list.
func (m *member) keepLeaving(d dice) {
	for m.life.Err() == nil {
		c, l := m.connectAs(fmt.Sprint("client", d.IntN(3)), "host0"), d.list()
		l.patience = time.Hour
		leave := time.AfterFunc(d.between(0, 500*time.Millisecond), c.hangUp)
		_ = m.call(c, l, func(ctx context.Context) { wait.For(ctx, 20*time.Millisecond) }) // it may fail
		leave.Stop()
		c.hangUp()

		wait.For(m.life, d.between(0, 2*time.Second))
	}
}

// A watch starts 250 steps behind, and needs 1% of a processor to keep up with new events.
const (
	stepsBehind = 250
	stepCost    = time.Millisecond
	stepEvery   = 100 * stepCost
)

// catchUp takes the steps of a lagging watch. Live events interrupt its waits, and its client sometimes
// gives up the stream and resumes it.
func (m *member) catchUp(d dice, c *connection, served func()) {
	began, done := time.Now(), 0
	behind := func() bool { return done < stepsBehind+int(time.Since(began)/stepEvery) }

	for behind() && !c.Closed() {
		stream, giveUp := context.WithTimeout(c.open, d.between(time.Second, time.Minute))
		work := turns.Begin(c.caller)
		work.Stepwise()
		for behind() && stream.Err() == nil {
			if step(stream, d, work) == nil {
				done++
			}
		}
		work.End()
		giveUp()
	}
	if !c.Closed() {
		served()
	}
}

// step reads one step of a watch in a turn, and sends it without the turn.
func step(stream context.Context, d dice, work *turns.Work) error {
	liveEvent, cancel := context.WithTimeout(context.Background(), d.between(0, time.Second))
	defer cancel()
	work.InterruptOn(liveEvent.Done())

	err := work.Take(stream)
	if err == nil {
		wait.For(stream, stepCost)
		work.Yield()
	}
	if err == nil || errors.Is(err, turns.ErrInterrupted) {
		wait.For(stream, d.between(0, stepCost))
	}
	return err
}
