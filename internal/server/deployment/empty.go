package deployment

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// waiter is a listed host without a member.
type waiter struct {
	*Host
	creator *bootstrap.Creator
	request pkitypes.JoinRequest
	turn    int // rotates the member that is asked for admission
	closers []func()

	checked cached[destination] // listing a large bucket is expensive
	denied  cached[step]        // every denied join is an audit event
	failed  cached[step]        // the last restore
}

// retryPeriod is how long a waiter reuses the result of an expensive step.
const retryPeriod = 10 * time.Second

// cached is a result that is reused until it expires or the settings change.
type cached[T any] struct {
	value T
	from  settings
	until time.Time
}

func (c cached[T]) valid(s settings, now time.Time) bool {
	return now.Before(c.until) && c.from.secret.ID() == s.secret.ID() && reflect.DeepEqual(c.from.Cluster, s.Cluster)
}

// destination is the result of rebuild.CheckDestination.
type destination struct {
	intent rebuild.Intent
	err    error
}

func (w *waiter) checkDestination(ctx context.Context, s settings) (rebuild.Intent, error) {
	if !w.checked.valid(s, w.Env.Now()) {
		intent, err := rebuild.CheckDestination(ctx, s.Cluster, s.secret, w.Config.Name, w.Disk.Data.Root())
		w.checked = cached[destination]{destination{intent, err}, s, w.Env.Now().Add(retryPeriod)}
	}
	return w.checked.value.intent, w.checked.value.err
}

// create waits until the host may bootstrap or join a cluster, and returns the new member. After a
// restore, it returns nil, and the log is already open.
func (h *Host) create(ctx context.Context) (*bootstrap.Member, error) {
	creator := h.Creator()
	if err := member.TryPorts(ctx, h.Config); err != nil {
		return nil, err
	}
	err := h.identify(ctx)
	if h.Config.Joins() {
		if err != nil {
			member.DeriveServer(h.Config)
		}
		created, refusal := creator.Member(ctx)
		if refusal == nil || err != nil {
			return created, refusal
		}
		h.Log.Warn("failed to join with the token; using the join secret instead", "error", refusal)
	}
	if s := h.current(); s.secret.ID() == "" {
		return nil, fault.Advise(s.invalid, fault.New(fault.Invalid, "the join secret cannot be read").WithHint("copy the file that `holdfast init` has written to this host, and let the member's user read it"))
	}
	w := &waiter{Host: h, creator: creator}
	defer w.close()
	if err := w.serveAdmins(ctx); err != nil {
		return nil, err
	}
	for ; errors.Is(err, errNotListed); err = h.identify(ctx) { // DNS or the list may be late
		if !h.pause(ctx, step{reason: err.Error(), hint: fault.From(err).Hint}) {
			return nil, context.Cause(ctx)
		}
	}
	if err == nil {
		err = w.servePeers(ctx)
	}
	for err == nil {
		created, why, err := w.round(ctx)
		if created != nil || h.Disk.Store != nil || err != nil {
			h.update(func(s *snapshot) { s.waits, s.peers = step{}, nil })
			return created, err
		}
		if !h.pause(ctx, why) {
			return nil, context.Cause(ctx)
		}
	}
	return nil, err
}

// round queries the other hosts and acts once. It returns a member, a reason to wait, or a fatal
// error.
func (w *waiter) round(ctx context.Context) (*bootstrap.Member, step, error) {
	if err := w.Disk.Data.CheckInPlace(); err != nil {
		return nil, step{}, err
	}
	s, self := w.reload(), w.report()
	if why := w.checkSettings(); why.reason != "" { // the edit may have been meant to prevent a bootstrap
		w.publish(self)
		return nil, why, nil
	}
	peers, own := w.survey(ctx, s.entries)
	next, twin := twoHosts(self, own)
	if !twin {
		next = decideEmpty(self, peers)
	}
	var intent rebuild.Intent
	if next.action == actCheck {
		var err error
		if intent, err = w.checkDestination(ctx, s); err != nil {
			next = failure("all members are empty, but cannot bootstrap", err)
		} else {
			self.Intent = digest(s.Backup.PublicKey, s.Backup.To, intent.String())
			next = decideEmpty(self, peers)
		}
	}
	if next.action == actCommit {
		drawn, err := w.Env.RandomID()
		if self.Attempt = cmp.Or(next.attempt, drawn); err == nil {
			err = w.store(func(r *record) { r.List, r.Attempt = self.List, self.Attempt })
		}
		if err != nil {
			return nil, step{}, err
		}
		next = decideEmpty(self, peers)
	}
	switch w.publish(self); next.action {
	case actJoin:
		return w.join(ctx, s, peers)
	case actBootstrap:
		return w.bootstrap(ctx, s, self.Attempt, intent)
	}
	return nil, next, nil
}

// report returns the host's report before the backup destination has been checked.
func (w *waiter) report() report {
	s := w.current()
	self := report{Name: w.Config.Name, List: s.list, Stage: stageEmpty, Key: keyOf(w.request.PeerCSR)}
	if w.Config.Joins() || w.Disk.Data.RefuseReserved("") != nil {
		self.Stage = stageReserved
	}
	if site := w.Config.Site().Or(config.DefaultSite()); site != config.DefaultSite() {
		self.Site = site.Datacenter + "." + site.Domain
	}
	if s.record.List == s.list {
		self.Attempt = s.record.Attempt
	}
	return self
}

func (w *waiter) publish(self report) { w.update(func(s *snapshot) { s.empty = self }) }

func (w *waiter) bootstrap(ctx context.Context, s settings, cluster uint64, intent rebuild.Intent) (*bootstrap.Member, step, error) {
	if err := w.store(func(r *record) { r.Cluster, r.Stage = cluster, stageForming }); err != nil {
		return nil, step{}, err
	}
	if !intent.Restores() {
		w.Log.Info("all listed members are empty and have agreed; bootstrapping the cluster", "cluster-id", admintypes.HexID(cluster))
		created, err := w.creator.Found(cluster)
		return created, step{}, err
	}
	if w.failed.valid(s, w.Env.Now()) {
		return nil, w.failed.value, nil
	}
	w.announce(cmp.Or(w.failed.value, step{reason: "all listed members are empty and have agreed to " + intent.String(), hint: "wait until the restore is complete"}))
	began := w.Env.Now()
	err := rebuild.RestoreInto(ctx, w.Disk, s.Cluster, intent, cluster)
	if err == nil || w.Disk.Store != nil {
		return nil, step{}, err
	}
	// A missing code is retried in the next round, and a failed download much later.
	w.failed = cached[step]{failure("the restore failed", err), s, w.Env.Now().Add(min(20*w.Env.Now().Sub(began), time.Minute))}
	return nil, w.failed.value, nil
}

// join asks the members that have a leader in turn, because their files may differ.
func (w *waiter) join(ctx context.Context, s settings, peers []report) (*bootstrap.Member, step, error) {
	if w.denied.valid(s, w.Env.Now()) {
		return nil, w.denied.value, nil
	}
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	peers = slices.DeleteFunc(slices.Clone(peers), func(p report) bool { return !p.Leader })
	peer := peers[w.turn%len(peers)]
	w.turn++
	if err := w.Disk.Data.Keys().RefuseProvidersOf(ctx, func() (uint64, error) { return peer.Cluster, nil }); err != nil {
		return nil, failure("cannot join", err), nil
	}
	to, _ := s.entry(peer.Name)
	r, err := call(ctx, w.Env.Authn(), s.secret, to, request{Join: &w.request})
	switch {
	case err != nil:
		err = errors.New(describeSilence(to, err))
	case r.Refusal != nil:
		err = &fault.Error{Kind: fault.Kind(r.Refusal.Kind), Reason: r.Refusal.Error, Hint: r.Refusal.Hint}
	case r.Joined == nil || r.Joined.Cluster != peer.Cluster:
		err = errors.New(peer.Name + " has left the cluster")
	}
	if errors.Is(err, core.ErrUnhealthy) || errors.Is(err, state.ErrTooManyLearners) { // both occur in every bootstrap
		err = fault.New(fault.Unavailable, "another member is joining, has just connected, or is unreachable").
			WithHint("%s", cmp.Or(fault.From(err).Hint, "if this persists, run `holdfast status` on a member"))
	}
	if err != nil {
		why := failure("waiting to be admitted to cluster "+admintypes.HexID(peer.Cluster), err)
		if fault.From(err).Kind == fault.Denied {
			w.denied = cached[step]{why, s, w.Env.Now().Add(retryPeriod)}
		}
		return nil, why, nil
	}
	if err := w.store(func(to *record) { to.Cluster, to.Stage = peer.Cluster, r.Report.Stage }); err != nil {
		return nil, step{}, err
	}
	created, err := w.creator.Admitted(r.Joined)
	return created, step{}, err
}

// servePeers serves the host's report on the public port.
func (w *waiter) servePeers(ctx context.Context) (err error) {
	if w.request, err = w.creator.JoinRequest(); err != nil {
		return err
	}
	w.publish(w.report())
	id, err := authn.NewThrowaway(w.creator.Env)
	if err != nil {
		return err
	}
	own := w.current().record.Own
	if !slices.ContainsFunc(w.Config.Listen.Public, func(u url.URL) bool { return u.Port() == own.Port }) {
		w.Log.Warn("listen.public does not have the port of this host's entry in cluster.members", "entry", own.Address(), "listen", w.Config.Listen.Public.String())
	}
	gates, err := w.Binder().Bind(ctx, w.Config.Listen.Public.Strings(), authn.GateOptions{Side: authn.PublicSide, Routes: authn.ServeWeb, TLS: id})
	for _, g := range gates {
		w.serve(g, authn.PublicSide, func(out http.ResponseWriter, r *http.Request) {
			if r.URL.Path != exchangePath {
				out.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			_ = serveExchange(out, r, w.current().secret, func(request) response { // there is no audit log yet
				s := w.current()
				s.empty.Waits, s.empty.Hint = s.waits.reason, s.waits.hint
				return response{Report: s.empty}
			})
		})
	}
	return err
}

// serveAdmins tells the callers of the admin socket why the host waits.
func (w *waiter) serveAdmins(ctx context.Context) error {
	socket, err := hostadmin.OpenSocket(ctx, w.Config, w.Env, w.Disk.Data.Root(), w.Binder(), authn.ServeWeb)
	if socket == nil {
		return err
	}
	w.serve(socket.Gate, authn.ClientSide, func(out http.ResponseWriter, r *http.Request) {
		s := w.current()
		why := cmp.Or(s.waits, step{reason: "waiting for the other listed members", hint: hintStart})
		out.Header().Set("Content-Type", "application/json")
		if r.URL.Path != api.Status.Path {
			out.WriteHeader(http.StatusServiceUnavailable)
			json.NewEncoder(out).Encode(admintypes.Problem{Kind: uint8(fault.Unavailable), Error: "this host is not a member of a cluster yet", Hint: why.reason})
			return
		}
		json.NewEncoder(out).Encode(admintypes.Status{
			Mode: string(config.ModeServer), Name: s.empty.Name, Version: member.Version, Waiting: true, CutOff: true,
			Members: []admintypes.StatusMember{}, Needs: []admintypes.StatusNeed{admintypes.Need(problem.MemberWaiting, why.reason, why.hint)},
		})
	})
	return nil
}

func (w *waiter) serve(g *authn.Gate, side authn.Side, h http.HandlerFunc) {
	var work sync.WaitGroup
	web := member.NewWebServer(h, side, w.Config, w.Log)
	work.Go(func() { w.Life.WatchGate(g.Serve()) })
	work.Go(func() { w.Life.WatchWeb(web.Serve(g.Web())) })
	w.closers = append(w.closers, func() {
		_, _ = g.Close(), web.Close() // the member reports a socket that it cannot open again
		work.Wait()
	})
}

func (w *waiter) close() {
	for _, f := range w.closers {
		f()
	}
}
