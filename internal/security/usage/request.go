package usage

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

// Conn counts one connection. It is safe for concurrent use.
type Conn struct {
	table   *Table
	caller  Caller      // from the handshake
	settled atomic.Bool // the connection counts for a named caller
	share   share
}

// Connect counts a connection of c until Close is called.
func (t *Table) Connect(c Caller) *Conn {
	conn, a := &Conn{table: t, caller: c}, t.account(c)
	conn.settled.Store(c.Kind != Address)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.replaceLocked(Connections, &conn.share, share{a, 1})
	return conn
}

// ConnOf returns the Conn of a connection from package authn, and nil for any other value.
func ConnOf(connection any) *Conn {
	if c, ok := connection.(interface{ Usage() *Conn }); ok {
		return c.Usage()
	}
	return nil
}

// Caller returns the caller that the handshake has identified.
func (c *Conn) Caller() Caller { return c.caller }

// Close stops counting the connection.
func (c *Conn) Close() {
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	c.table.replaceLocked(Connections, &c.share, share{})
}

// settle lets a connection without a certificate count for the first user or token that uses it.
func (c *Conn) settle(a *account) {
	if a.Kind == Address || c.settled.Load() || c.settled.Swap(true) {
		return
	}
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	c.table.replaceLocked(Connections, &c.share, share{a, c.share.n})
}

// Request is the context of a request or a stream. The code that verifies a password or a token finds
// it with From, and calls Identify. Until then, the request belongs to the caller of its connection.
//
// A Request is meant to be a field of a value that the request allocates anyway. It is safe for
// concurrent use. A nil Request, or a Request without a connection, counts nothing.
type Request struct {
	context.Context
	conn       *Conn
	identified atomic.Pointer[account]
	watched    atomic.Bool // Watch has been called
	watches    share
}

type requestKey struct{}

// Begin makes r a child of ctx, for a request on conn.
func (r *Request) Begin(ctx context.Context, conn *Conn) { r.Context, r.conn = ctx, conn }

// Value implements context.Context.
func (r *Request) Value(key any) any {
	if _, ok := key.(requestKey); ok {
		return r
	}
	return r.Context.Value(key)
}

// From returns the Request of a context, or nil.
func From(ctx context.Context) *Request {
	r, _ := ctx.Value(requestKey{}).(*Request)
	return r
}

func (r *Request) counts() bool { return r != nil && r.conn != nil }

// Identify attributes the request to c or, if c has no name, to the caller of the connection. Only
// the first call has an effect, because a request may cause further work under the member's own token.
func (r *Request) Identify(c Caller) {
	if !r.counts() || r.identified.Load() != nil {
		return
	}
	if c.Name == "" {
		c = r.conn.caller
	}
	if a := r.conn.table.account(c); r.identified.CompareAndSwap(nil, a) {
		r.conn.settle(a)
		if r.watched.Load() {
			r.Watch(0) // a blocking query is counted before its token is resolved
		}
	}
}

// IdentifyUser calls Identify with the etcd user that who has logged in as, if any.
func (r *Request) IdentifyUser(who policy.Principal) {
	var c Caller
	if who.ViaToken() {
		c = Caller{User, who.User()}
	}
	r.Identify(c)
}

// Caller returns the caller of the request, or the zero value if the request is not counted.
func (r *Request) Caller() Caller {
	if !r.counts() {
		return Caller{}
	}
	if a := r.identified.Load(); a != nil {
		return a.Caller
	}
	return r.conn.caller
}

func (r *Request) account() *account {
	if a := r.identified.Load(); a != nil && !a.removed.Load() {
		return a
	}
	return r.conn.table.account(r.Caller())
}

// Add adds n to one of the caller's totals.
func (r *Request) Add(c Counter, n int) {
	if r.counts() && n != 0 {
		r.account().counts[c].Add(int64(n))
	}
}

// Worked implements turns.Meter.
func (r *Request) Worked(d time.Duration) {
	if r.counts() {
		r.account().counts[WorkNanoseconds].Add(int64(d))
	}
}

// Finish counts the request itself. The bytes of a write that has failed do not count.
func (r *Request) Finish(read, written int, failed bool) {
	r.Add(Requests, 1)
	r.Add(BytesRead, read)
	if failed {
		r.Add(Errors, 1)
	} else {
		r.Add(BytesWritten, written)
	}
}

// Watch changes the number of the request's watches by delta. The sum of all calls must be zero.
func (r *Request) Watch(delta int) {
	if r == nil {
		return
	}
	if r.watched.Store(true); r.conn == nil {
		return
	}
	t, a := r.conn.table, r.account()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.replaceLocked(Watches, &r.watches, share{a, r.watches.n + int64(delta)})
}

// LogSlow logs a slow request with its caller and its sizes. The attributes must not contain a key.
func (r *Request) LogSlow(log *slog.Logger, start time.Time, took time.Duration, received, sent int, attrs ...slog.Attr) {
	all := append([]slog.Attr{slog.Time("start time", start), slog.Duration("time spent", took)}, attrs...)
	if r.counts() {
		all = append(all, slog.String("client", r.Caller().String())) // etcd's log format uses "caller"
	}
	log.LogAttrs(r, slog.LevelWarn, "request stats", append(all, slog.Int("request size", received), slog.Int("response size", sent))...)
}
