// Package probe answers the liveness and readiness probes of a service manager or a load balancer.
// Its port belongs to the process, so it also answers while no member is running.
package probe

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Server serves /livez and /readyz. Its responses have no body.
type Server struct {
	ready atomic.Pointer[func() bool] // nil until the first member has started
	gates []*authn.Gate
	web   *http.Server
	work  sync.WaitGroup
}

// Listen serves the URLs of listen.probe, if there are any, until Close is called.
func Listen(ctx context.Context, c *config.Config, env member.Env) (*Server, error) {
	binder := listeners.Binder{Registry: authn.NewRegistry(), Log: env.Log, Now: env.Now}
	gates, err := binder.Bind(ctx, c.Listen.Probe.Strings(), authn.GateOptions{Side: authn.ProbeSide, Routes: authn.ServeWeb})
	if err != nil {
		return nil, fmt.Errorf("listen.probe: %w", err)
	}
	s := &Server{gates: gates}
	s.web = member.NewWebServer(s, authn.ProbeSide, c, env.Log)
	s.web.SetKeepAlivesEnabled(false) // idle connections would count against the port's limit
	for _, g := range gates {
		env.Log.Info("serving probes", "address", g.Addr().String())
		s.work.Go(func() { _ = s.web.Serve(g.Web()) }) // fails only when the gate or the server closes
		s.work.Go(func() {
			if err := listeners.IgnoreClosed(g.Serve()); err != nil {
				env.Log.Error("the probe port has failed", "error", err)
			}
		})
	}
	return s, nil
}

// Follow makes /readyz report on a member. A ready member has applied an entry that it proposed after
// its start.
func (s *Server) Follow(life *member.Lifetime, r *replica.Replica) {
	s.ready.Store(new(func() bool {
		return life.Ctx.Err() == nil && !life.IsStopping() && wait.Closed(life.Ready) && caughtUp(r.Status())
	}))
}

// Close closes the sockets and their connections.
func (s *Server) Close() (err error) {
	for _, g := range s.gates {
		err = errors.Join(err, listeners.IgnoreClosed(g.Close()))
	}
	defer s.work.Wait()
	return errors.Join(err, listeners.IgnoreClosed(s.web.Close()))
}

// ServeHTTP answers from memory, so a probe waits neither for a disk nor for another member.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch ready := s.ready.Load(); {
	case r.URL.Path != "/livez" && r.URL.Path != "/readyz":
		w.WriteHeader(http.StatusNotFound)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		w.Header().Set("Allow", "GET, HEAD")
		w.WriteHeader(http.StatusMethodNotAllowed)
	case r.URL.Path == "/readyz" && (ready == nil || !(*ready)()):
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

// maxBacklog is the number of committed entries that a ready member may have left to apply. etcd
// rejects writes beyond the same number.
const maxBacklog = 5000

// caughtUp reports whether s describes a voter that applies what it knows to be committed. It
// ignores the leader, because a lost quorum would otherwise make the intact members unreachable.
func caughtUp(s replica.Status) bool {
	return !s.Learner && s.RepairSince.IsZero() && !s.Stalled && s.Committed <= s.Applied+maxBacklog
}
