package agentapi

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// Directory is the catalog that a server exposes. Package core implements it.
type Directory interface {
	Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error)
	Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error)
	RenewSession(ctx context.Context, who policy.Principal, id string) (catalog.Session, error)
	Servers(ctx context.Context, who policy.Principal) ([]core.Server, error)
}

// Server timeouts and limits.
const (
	bodyTime        = 15 * time.Second // for reading a request body
	responseTimeout = time.Minute      // for writing a response
	callTime        = 30 * time.Second // for a call, in addition to the wait time of a blocking query
	drainTime       = 2 * time.Second  // for in-flight calls at shutdown
	idleTime        = 10 * time.Minute // before an idle connection is closed
	pingInterval    = 30 * time.Second // before a silent connection is pinged
	pingTimeout     = 15 * time.Second // for the reply to a ping
	streamsLimit    = 1 << 10          // concurrent calls per connection

	// Bodies are read before authorization. At most largeBodies bodies larger than smallBody bytes
	// are read concurrently; smaller bodies are not limited. The limit prevents a client from
	// exhausting memory by sending many bodies slowly.
	smallBody   = 64 << 10
	largeBodies = 32
)

// ServerOptions configure a Server.
type ServerOptions struct {
	Directory Directory
	// Principal returns the principal of an accepted connection. If Principal is nil, every
	// connection is treated as policy.Nobody.
	Principal func(net.Conn) policy.Principal
	// Caller, if not nil, returns the caller that the expensive work of a connection counts toward.
	Caller func(net.Conn) turns.Caller
	// Answers, if not nil, limits the memory of large responses.
	Answers *budget.Budget
	// Contact, if not nil, is called for each authenticated call with the principal of its connection,
	// the agent's IP address and the agent's ClientOptions.Trusts. Contact must not block.
	Contact func(who policy.Principal, address, trusts string)
	// Join admits a new member if the principal is allowed to join. If Join is nil, all join
	// requests are rejected.
	Join func(ctx context.Context, who policy.Principal, j JoinRequest) (JoinAnswer, error)
	// ServerStatus reports to another server whether this server belongs to a cluster. If ServerStatus is
	// nil, the call is not registered.
	ServerStatus func(who policy.Principal, question []byte) ([]byte, error)
	// Snapshots saves and restores snapshots of the Consul state. If Snapshots is nil, all snapshot
	// requests are rejected.
	Snapshots Snapshots
	// Operator handles `consul operator` requests. If Operator is nil, all operator requests are
	// rejected.
	Operator Operator
	// Keyring manages the gossip keyring. If Keyring is nil, its calls are not registered.
	Keyring Keyring
	// ACL returns the ACL mode that a Consul server enforces on the calls of all agents, and requires
	// ACLs. If ACL is nil, only the tokens of subjects have an effect, as under `holdfast server`.
	ACL  func() policy.ACLMode
	ACLs ACLs
	// Identify resolves tokens. It is required if a token can have an effect.
	Identify func(ctx context.Context, who policy.Principal, serializable bool) (core.Caller, error)
	// Approve decides what agents may do to other agents. If Approve is nil, nothing is approved.
	Approve Approver
	Log     *slog.Logger
	// WarnAfter is the threshold for logging slow calls; see usage.Exchange.LogIfSlow.
	WarnAfter time.Duration

	MaxActive   int // concurrent calls that may wait for a leader, and as many others; defaults to 1,024
	MaxBlocking int // blocking queries across all connections; defaults to 16,384
}

// Server serves the RPC.
type Server struct {
	o ServerOptions
	// These are semaphores with one token per call. Without a quorum, the calls that wait for a
	// leader can take all of active, so the work that needs no leader has local to itself.
	active, local, blocking, large chan struct{}
}

// NewServer returns a server. Call Serve to run it.
func NewServer(o ServerOptions) *Server {
	if o.MaxActive == 0 {
		o.MaxActive = 1 << 10
	}
	if o.MaxBlocking == 0 {
		o.MaxBlocking = 1 << 14
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return &Server{
		o: o, active: make(chan struct{}, o.MaxActive), local: make(chan struct{}, o.MaxActive),
		blocking: make(chan struct{}, o.MaxBlocking), large: make(chan struct{}, largeBodies),
	}
}

type callerKey struct{}

// caller describes the origin of a call. A connection's context holds a caller in which only who,
// turns and stopping are set, and callerOf completes it for each call.
type caller struct {
	who      policy.Principal // subject to ACLs if they are enabled
	conn     policy.Principal // of the connection, for calls that need no token
	details  bool             // see queryDetails
	turns    turns.Caller
	stopping context.Context

	// The page of a KV listing that the request asks for; see headerPage.
	limit    int
	firstKey string

	part     catalog.Part // see headerPart
	announce bool         // see headerAnnounce
}

// Serve handles connections from l until ctx is done or l fails. Serve closes l and returns after
// all calls have finished. Serve may be called for multiple listeners.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	stopping, stop := context.WithCancel(ctx) // cancels blocking queries
	defer stop()
	work, abandon := context.WithCancel(context.WithoutCancel(ctx)) // cancels the other calls after the drain period
	defer abandon()
	var calls sync.RWMutex // read-locked by every call
	handler := s.handler()
	if s.o.Answers != nil {
		handler = s.o.Answers.Handler(readerOf, handler)
	}
	hs := s.httpServer()
	hs.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		calls.RLock()
		defer calls.RUnlock()
		handler.ServeHTTP(w, r)
	})
	hs.BaseContext = func(net.Listener) context.Context { return work }
	hs.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		from := caller{stopping: stopping}
		if p, ok := c.(plainConn); ok && s.o.Principal != nil {
			from.who = s.o.Principal(p.Conn)
		}
		if p, ok := c.(plainConn); ok && s.o.Caller != nil {
			from.turns = s.o.Caller(p.Conn)
		}
		return context.WithValue(core.WithRemote(ctx, c.RemoteAddr().String()), callerKey{}, from)
	}
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		<-stopping.Done()
		limit, done := context.WithTimeout(work, drainTime)
		defer done()
		if err := hs.Shutdown(limit); err != nil {
			_ = hs.Close() // abort the remaining calls
		}
		abandon()
	}()
	err := hs.Serve(plainListener{l})
	stop()
	<-drained
	calls.Lock() // waits for the last call
	defer calls.Unlock()
	if errors.Is(err, http.ErrServerClosed) || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

func (s *Server) httpServer() *http.Server {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // unencrypted only from net/http's point of view; the listener handles TLS
	return &http.Server{
		ReadHeaderTimeout: bodyTime,
		IdleTimeout:       idleTime,
		MaxHeaderBytes:    16 << 10,
		Protocols:         &protocols,
		HTTP2: &http.HTTP2Config{
			MaxConcurrentStreams: streamsLimit, SendPingTimeout: pingInterval, PingTimeout: pingTimeout, WriteByteTimeout: responseTimeout,
		},
		ErrorLog: slog.NewLogLogger(s.o.Log.Handler(), slog.LevelDebug),
	}
}

// plainListener hides TLS from net/http, because the handshake is already complete and the client
// is authenticated.
type plainListener struct{ net.Listener }

func (l plainListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return plainConn{c}, nil
}

type plainConn struct{ net.Conn }

// call handles one type of RPC. It takes the request body and returns the response body.
type call func(ctx context.Context, from caller, body []byte) ([]byte, error)

func (s *Server) handler() http.Handler {
	mux := http.NewServeMux()
	for path, c := range map[string]call{
		pathDiscover: inTurns(s.discover), pathRenew: s.renew, pathServers: s.servers, pathJoin: s.join, pathLookup: inTurns(s.lookup), pathOperate: s.operate,
		pathIdentify: s.identify, pathACL: inTurns(s.acl), pathApprove: s.approve,
	} {
		mux.HandleFunc("POST "+path, func(w http.ResponseWriter, r *http.Request) { s.serve(w, r, c) })
	}
	if s.o.Keyring != nil {
		mux.HandleFunc("POST "+pathFetchKeyring, func(w http.ResponseWriter, r *http.Request) { s.serve(w, r, s.fetchKeyring) })
		mux.HandleFunc("POST "+pathOperateKeyring, func(w http.ResponseWriter, r *http.Request) { s.serve(w, r, s.operateKeyring) })
	}
	if s.o.ServerStatus != nil {
		mux.HandleFunc("POST "+pathServerStatus, func(w http.ResponseWriter, r *http.Request) { s.serve(w, r, s.serverStatus) })
	}
	mux.HandleFunc("POST "+pathSave, s.saveSnapshot)
	mux.HandleFunc("POST "+pathRestore, s.restoreSnapshot)
	return mux
}

// refusal is the error for a call that the server rejected before it started processing.
type refusal struct{ err error }

func (r refusal) Error() string { return r.err.Error() }
func (r refusal) Unwrap() error { return r.err }

// serve performs the steps that are common to all calls.
func (s *Server) serve(w http.ResponseWriter, r *http.Request, c call) {
	from, counted := s.callerOf(r), new(usage.Exchange)
	w, r = counted.Wrap(w, r, usage.ConnOf(from.turns.Connection))
	result, err := s.run(w, r, from, c)
	s.answer(w, result, err)
	counted.End(r.URL.Path == pathDiscover, err != nil && r.Context().Err() == nil && !Announced(err))
	counted.LogIfSlow(s.o.Log, s.o.WarnAfter, r.URL.Path)
}

// run admits a call and returns its result.
func (s *Server) run(w http.ResponseWriter, r *http.Request, from caller, c call) ([]byte, error) {
	if from.who.Kind() == policy.Nobody {
		return nil, refusal{ErrUnauthenticated}
	}
	s.noteContact(r, from.conn)
	body, err := s.admit(w, r)
	if err == nil && from.stopping.Err() != nil {
		err = refusal{ErrStopping}
	}
	if err != nil {
		return nil, err
	}
	if from.who.ACL() != policy.ACLDeny { // the server may have learned the policy while the body arrived
		from = s.callerOf(r)
	}
	result, err := c(r.Context(), from, body)
	switch {
	case err != nil && from.stopping.Err() != nil:
		err = ErrStopping.WithHint("the requested write may or may not have happened")
	case errors.Is(err, ErrNotMember):
		err = refusal{ErrNotMember}
	case errors.Is(err, context.DeadlineExceeded):
		err = core.ErrTimeout
	case err == nil && len(result) >= maxAnswer:
		result, err = nil, ErrTooLarge.WithHint("responses are limited to %d MiB; query a longer prefix", maxAnswer>>20)
	}
	return result, err
}

// admit reads the request body, unless too many calls are running.
func (s *Server) admit(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	release, err := s.begin(s.local, "are running")
	if err != nil {
		return nil, err
	}
	defer release()
	body, err := s.readRequest(w, r)
	if err != nil {
		return nil, refusal{err}
	}
	return body, nil
}

// begin acquires a token from a semaphore, and release returns it.
func (s *Server) begin(tokens chan struct{}, do string) (release func(), err error) {
	select {
	case tokens <- struct{}{}:
		return func() { <-tokens }, nil
	default:
		return nil, refusal{ErrBusy.WithHint("%d agent calls %s on this server; try another server", cap(tokens), do)}
	}
}

// slots returns the semaphore for a read.
func (s *Server) slots(stale bool) chan struct{} {
	if stale {
		return s.local
	}
	return s.active
}

// work calls f while holding one of the tokens. If f has to wait for a turn, it returns the token
// first, so that waiting lists do not crowd out renewals and writes.
func (s *Server) work(ctx context.Context, tokens chan struct{}, f func(context.Context) error) error {
	release, err := s.begin(tokens, "are running")
	if err != nil {
		return err
	}
	release = sync.OnceFunc(release)
	defer release()
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	if work := turns.From(ctx); work != nil {
		work.OnWait = release
		defer work.End() // before cancel, which would count as a caller that has gone
	}
	return f(ctx)
}

// readerOf returns the connection of a call, or nil.
func readerOf(ctx context.Context) budget.Reader {
	from, _ := ctx.Value(callerKey{}).(caller)
	r, _ := from.turns.Connection.(budget.Reader)
	return r
}

// inTurns makes the expensive parts of a call take turns.
func inTurns(c call) call {
	return func(ctx context.Context, from caller, body []byte) ([]byte, error) {
		work := turns.Begin(from.turns)
		work.Meter = usage.From(ctx)
		defer work.End()
		return c(turns.With(ctx, work), from, body)
	}
}

func (s *Server) readRequest(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	if r.Header.Get("Content-Type") != contentType {
		return nil, ErrMalformed.WithHint("this port serves the agent protocol %s; Consul's HTTP API is on the http and https ports", Protocol)
	}
	control := http.NewResponseController(w)
	if err := control.SetReadDeadline(time.Now().Add(bodyTime)); err != nil {
		return nil, err
	}
	bounded := http.MaxBytesReader(w, r.Body, maxRequest)
	body, err := io.ReadAll(io.LimitReader(bounded, smallBody))
	if err == nil && len(body) == smallBody {
		release, busy := s.begin(s.large, "are uploading more than 64 KiB")
		if busy != nil {
			return nil, busy
		}
		defer release()
		var rest []byte
		rest, err = io.ReadAll(bounded)
		body = append(body, rest...)
	}
	var large *http.MaxBytesError
	switch {
	case errors.As(err, &large):
		return nil, ErrTooLarge.WithHint("requests are limited to %d MiB", maxRequest>>20)
	case err != nil:
		return nil, ErrMalformed.WithHint("the request body is incomplete")
	}
	return body, control.SetReadDeadline(time.Time{})
}

func (s *Server) answer(w http.ResponseWriter, result []byte, err error) {
	head := []byte{answerDone}
	var unstarted refusal
	var large announcement
	switch {
	case errors.As(err, &large):
		head, result = binary.AppendUvarint([]byte{answerLarge}, uint64(large.bytes)), nil
	case len(result) > 0 && err != nil && fault.From(err).Kind == fault.Denied:
		head = appendFault([]byte{answerDenied}, err)
	case errors.As(err, &unstarted):
		head, result = appendFault([]byte{answerRefused}, unstarted.err), nil
	case err != nil:
		if fault.From(err).Kind == fault.Internal && !errors.Is(err, context.Canceled) { // the caller may disconnect
			s.o.Log.Error("agent RPC failed", "error", err)
		}
		head, result = appendFault([]byte{answerFault}, err), nil
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(head)+len(result)))
	if err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(responseTimeout)); err != nil {
		return
	}
	if _, err := w.Write(head); err != nil {
		return // the caller has disconnected
	}
	if _, err := w.Write(result); err != nil {
		return
	}
}

func (s *Server) discover(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	ops, err := catalog.DecodeOps(body)
	if err != nil {
		return nil, refusal{ErrMalformed}
	}
	err = s.work(ctx, s.active, func(ctx context.Context) error {
		outcome, err := DiscoverWithinBudget(ctx, ops, wireFactor, func(ctx context.Context) (catalog.Outcome, error) {
			if from.announce {
				ctx = announcing(ctx)
			}
			return s.o.Directory.Discover(ctx, from.who, ops)
		})
		if err == nil || from.details && len(outcome.Failures) > 0 {
			result = catalog.AppendOutcome(nil, &outcome)
		}
		return err
	})
	return result, err
}

func (s *Server) lookup(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	q, err := decodeLookup(body)
	if err != nil {
		return nil, refusal{err}
	}
	q.Query.Limit, q.Query.From = from.limit, from.firstKey
	q.Part, q.Shared = from.part, true
	look := func(ctx context.Context) error {
		found, err := LookupWithinBudget(ctx, q, wireFactor, func(q core.LookupRequest) (core.Answer, error) { return s.o.Directory.Lookup(ctx, from.who, q) })
		if !from.details {
			found.Filtered, found.Hidden = false, policy.NoSpace
		}
		if err == nil {
			result = appendFound(nil, &found)
		}
		return err
	}
	if q.Wait == 0 || q.MinIndex == 0 {
		err = s.work(ctx, s.slots(q.Serializable), look)
		return result, err
	}
	err = s.block(ctx, from, q.Wait, look)
	return result, err
}

// block calls f, which may wait for the given time, while holding a token of s.blocking.
func (s *Server) block(ctx context.Context, from caller, wait time.Duration, f func(context.Context) error) error {
	release, err := s.begin(s.blocking, "are waiting in blocking queries")
	if err != nil {
		return err
	}
	defer release()
	usage.From(ctx).Watch(1)
	defer usage.From(ctx).Watch(-1)
	ctx, cancel := context.WithTimeout(ctx, wait+callTime)
	defer cancel()
	defer context.AfterFunc(from.stopping, cancel)()
	defer turns.From(ctx).End() // as in work
	return f(ctx)
}

func (s *Server) renew(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	r := reader{wire.Reader{B: body}}
	id := r.text()
	if !r.Done() {
		return nil, refusal{ErrMalformed}
	}
	err = s.work(ctx, s.active, func(ctx context.Context) error {
		session, err := s.o.Directory.RenewSession(ctx, from.who, id)
		if err == nil {
			result = catalog.AppendAnswer(nil, &catalog.Answer{Sessions: []catalog.Session{session}})
		}
		return err
	})
	return result, err
}

func (s *Server) servers(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	if len(body) != 0 {
		return nil, refusal{ErrMalformed}
	}
	err = s.work(ctx, s.local, func(ctx context.Context) error {
		servers, err := s.o.Directory.Servers(ctx, from.conn)
		if err == nil {
			result = appendServers(nil, servers)
		}
		return err
	})
	return result, err
}

func (s *Server) join(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	j, err := decodeJoin(body)
	if err != nil {
		return nil, refusal{err}
	}
	if s.o.Join == nil {
		return nil, refusal{ErrNoJoin}
	}
	err = s.work(ctx, s.active, func(ctx context.Context) error {
		answer, err := s.o.Join(ctx, from.conn, j)
		if err == nil {
			result = appendJoinAnswer(nil, &answer)
		}
		return err
	})
	return result, err
}
