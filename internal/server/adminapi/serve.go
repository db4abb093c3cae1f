package adminapi

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"reflect"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/usage"
)

// mux serves the routes of one mode.
type mux struct {
	*http.ServeMux
	mode     api.Mode
	identify func(*http.Request) (policy.Principal, error)
	// member returns the member that serves a route, or an error if this process runs no member.
	member func(*api.Spec) (*Options, error)
}

// newMux returns a mux for o that takes the caller from the connection.
func newMux(mode api.Mode, o *Options) *mux {
	return &mux{
		ServeMux: http.NewServeMux(), mode: mode,
		identify: func(r *http.Request) (policy.Principal, error) { return o.Principal(r.Context()), nil },
		member:   func(*api.Spec) (*Options, error) { return o, nil },
	}
}

// ServeHTTP serves a request, and counts it for its caller.
func (m *mux) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var counted usage.Exchange
	defer func() { counted.End(r.Method != http.MethodGet, counted.Status() >= http.StatusBadRequest) }()
	w, r = counted.Wrap(w, r, usage.ConnOf(authn.ReaderFromContext(r.Context())))

	// ServeMux would ask the client to repeat the change on the cleaned path, which may name
	// another object.
	rest, admin := strings.CutPrefix(r.URL.EscapedPath(), admintypes.AdminPrefix)
	if admin && r.Method != http.MethodGet && !consultypes.CleanKey(rest) {
		writeFault(w, pkitypes.ErrBadRequest.WithHint(`the path must not contain "//" or an element "." or ".."; check for an empty name`))
		return
	}
	m.ServeMux.ServeHTTP(w, r)
}

// call is one request, with the member that serves it.
type call struct {
	*Options
	ctx      context.Context
	mode     api.Mode
	who      policy.Principal
	action   policy.Action // the action that the route needs in this mode
	name, id string        // the wildcards of the path
	w        http.ResponseWriter
	r        *http.Request
	answered bool // the handler writes a successful response itself
}

// serve registers the handler of a route, if the mode of m serves that route. It panics if the route
// states no permission.
func serve[Req, Resp any](m *mux, route api.Route[Req, Resp], handle func(*call, Req) (Resp, error)) {
	if err := route.Check(); err != nil {
		panic(err)
	}
	if route.Modes&m.mode == 0 {
		return
	}
	m.handle(route.Spec, func(c *call) (err error) {
		if c.action != policy.NoAction && !route.Permission.InHandler {
			if err := m.authorize(c, route.Spec); err != nil {
				return err
			}
		}
		req, err := route.ParseQuery(c.r.URL.Query())
		if err != nil {
			return err
		}
		if route.HasBody() {
			dec := json.NewDecoder(http.MaxBytesReader(c.w, c.r.Body, route.MaxBody))
			dec.DisallowUnknownFields()
			if err := dec.Decode(&req); err != nil {
				return pkitypes.ErrBadRequest.WithHint("invalid request body: %v", err)
			}
		}
		if c.Options, err = m.member(route.Spec); err != nil {
			return err
		}
		resp, err := handle(c, req)
		if err != nil || c.answered {
			return err
		}
		return writeJSON(c.w, http.StatusOK, &resp)
	})
}

// inTurns makes the large reads of a listing take turns. The handler must not write to the network.
func inTurns[Req, Resp any](handle func(*call, Req) (Resp, error)) func(*call, Req) (Resp, error) {
	return func(c *call, req Req) (Resp, error) {
		work := turns.Begin(authn.CallerFromContext(c.ctx))
		defer work.End()
		c.ctx = turns.With(c.ctx, work)
		return handle(c, req)
	}
}

// handle registers f, identifies its callers and reports its errors.
func (m *mux) handle(s *api.Spec, f func(*call) error) {
	m.HandleFunc(s.Pattern(), func(w http.ResponseWriter, r *http.Request) {
		if s.NoStore {
			w.Header().Set("Cache-Control", "no-store")
		}
		who, err := m.identify(r)
		if who.ViaToken() {
			usage.From(r.Context()).IdentifyUser(who)
		}
		if err == nil {
			err = f(&call{
				ctx: r.Context(), mode: m.mode, who: who, action: s.Permission.Action(m.mode), name: r.PathValue("name"), id: r.PathValue("id"),
				w: w, r: r, answered: s.Response == reflect.TypeFor[api.Raw](),
			})
		}
		if err != nil {
			writeFault(w, err)
		}
	})
}

// authorize returns an error unless the caller may perform the action of its route.
func (m *mux) authorize(c *call, s *api.Spec) error {
	switch o, err := m.member(s); {
	case err != nil:
		return err
	case c.action == policy.CARead: // has its own name in the audit log
		return o.Authority.MayRead(c.who)
	default:
		return o.Core.Permit(c.who, c.action)
	}
}

// refuseOtherModes answers the admin routes that the mode of m does not serve.
func (m *mux) refuseOtherModes() {
	for _, s := range api.Routes() {
		if s.Modes&m.mode != 0 || !strings.HasPrefix(s.Path, admintypes.AdminPrefix) {
			continue
		}
		m.handle(s, func(c *call) error {
			refusal := s.Unavailable(m.mode)
			if o, err := m.member(s); err == nil && refusal.Kind == fault.Denied {
				o.Core.RecordRefusal(c.who, c.action.String(), refusal)
			}
			return refusal
		})
	}
}

// deref adapts a result to the signature of a handler.
func deref[T any](p *T, err error) (v T, _ error) {
	if p != nil {
		v = *p
	}
	return v, err
}

func writeJSON(w http.ResponseWriter, status int, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	w.Write(append(data, '\n'))
	return nil
}

func writeFault(w http.ResponseWriter, err error) {
	f := fault.From(err)
	writeJSON(w, f.Kind.HTTPStatus(), admintypes.Problem{Kind: uint8(f.Kind), Error: f.Reason, Hint: f.Hint}) // three plain fields always marshal
}

// stream returns the writer for a response of any size.
func (c *call) stream() *deadlineWriter {
	return &deadlineWriter{w: c.w, control: http.NewResponseController(c.w)}
}

// abortIfStarted returns err, unless err has interrupted the response in out. In that case, it aborts
// the connection, so that the client cannot mistake a truncated response for a complete response.
func (c *call) abortIfStarted(out *deadlineWriter, err error, level slog.Level, message string, args ...any) error {
	if err != nil && out.written > 0 {
		c.Log.Log(c.ctx, level, message, append(args, "remote-addr", c.r.RemoteAddr, "error", err)...)
		panic(http.ErrAbortHandler)
	}
	return err
}

// stallTimeout is how long a client may stop reading before the transfer is aborted. The limit is
// needed because obsolete files stay on disk during a backup.
const stallTimeout = time.Minute

// deadlineWriter writes to a client, and fails if the client stops reading for stallTimeout.
type deadlineWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	written int64
}

// Write implements io.Writer.
func (p *deadlineWriter) Write(b []byte) (int, error) {
	if p.written == 0 {
		p.w.Header().Set("Content-Type", "application/octet-stream")
	}
	if err := p.control.SetWriteDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	n, err := p.w.Write(b)
	p.written += int64(n)
	return n, err
}
