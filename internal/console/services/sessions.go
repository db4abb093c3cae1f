package services

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/console/web"
)

type session consultypes.Session

// Title returns the name of the session, or the beginning of its ID.
func (s session) Title() string { return cmp.Or(s.Name, s.ID[:min(len(s.ID), 8)]) }

func (s session) id() string { return s.ID }

// Checks returns the IDs of the checks whose failure invalidates the session.
func (s session) Checks() []string {
	ids := slices.Clone(s.NodeChecks)
	for _, c := range s.ServiceChecks {
		ids = append(ids, c.ID)
	}
	return ids
}

// Expires reports whether the session has a TTL.
func (s session) Expires() bool {
	ttl, _ := time.ParseDuration(s.TTL) // the cluster has validated it
	return ttl > 0
}

// Delay returns how long the session's keys cannot be locked after it is invalidated. The cluster
// limits the delay to a minute.
func (s session) Delay() time.Duration { return min(s.LockDelay, time.Minute) }

// sessionTable is a list of sessions with their locks.
type sessionTable struct {
	Rows    []sessionRow
	Holders holders
	Problem *web.Problem // the locks cannot be listed
}

type sessionRow struct {
	session
	Keys []string // the first few
	More int
}

func (r *reader) withLocks(ctx context.Context, sessions []session) (t sessionTable, err error) {
	if len(sessions) == 0 {
		return t, nil
	}
	query := url.Values{"limit": {"1000"}}
	for _, s := range sessions {
		query.Add("session", s.ID)
	}
	found, err := r.locks(ctx, query)
	if t.Problem, err = absent(err); err != nil {
		return t, err
	}
	t.Holders = holdersOf(ctx, r, sessions, session.id)
	for _, s := range sessions {
		row := sessionRow{session: s}
		for _, l := range found.Locks {
			if l.Session == s.ID && len(row.Keys) < 2 {
				row.Keys = append(row.Keys, l.Key)
			}
		}
		row.More = found.BySession[s.ID] - len(row.Keys)
		t.Rows = append(t.Rows, row)
	}
	return t, nil
}

type sessionsPage struct {
	Table   sessionTable
	Query   search
	Seen    visibility
	Problem *web.Problem
	Total   int
	Pager   pager
	Command string
}

func listSessions(ctx context.Context, r *reader) (web.View, error) {
	p := sessionsPage{Query: searchOf(r.Request), Command: curl(r.Request, "", "session/list")}
	var all []session
	_, err := r.get(ctx, "session/list", nil, &all)
	if p.Problem, err = absent(err); err != nil || p.Problem != nil {
		return web.View{Template: "sessions", Title: "Sessions", Data: p}, err
	}
	p.Total = len(all)
	all = slices.DeleteFunc(all, func(s session) bool { return !p.Query.matches(s.ID, s.Name, s.Node) })
	slices.SortStableFunc(all, func(a, b session) int { return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Name, b.Name)) })
	all, p.Pager = paginate(r.Request, all)
	p.Table, err = r.withLocks(ctx, all)
	p.Seen = r.seen
	return r.live("sessions", "Sessions", p), err
}

type sessionPage struct {
	session
	Holders holders
	Held    lockList
	Problem *web.Problem // the locks cannot be listed
	Seen    visibility
	After   string // the key after which Held begins
	Pager   pager
	Command string
}

func (r *reader) session(ctx context.Context) (session, error) {
	id, err := required(r.Request, "id")
	if err != nil {
		return session{}, err
	}
	var found []session
	if _, err := r.get(ctx, "session/info/"+consulclient.Escape(id), nil, &found); err != nil {
		return session{}, err
	}
	if len(found) == 0 {
		return session{}, r.missing("session", id, "the session may have expired or been destroyed; look for its keys under Locks")
	}
	return found[0], nil
}

// sessionWithLocks reads the session that the request names, and one page of its locks.
func (r *reader) sessionWithLocks(ctx context.Context) (p sessionPage, err error) {
	if p.session, err = r.session(ctx); err != nil {
		return p, err
	}
	p.Holders = holdersOf(ctx, r, []session{p.session}, session.id)
	after := r.Form.Get("after")
	p.Held, err = r.locks(ctx, url.Values{"session": {p.ID}, "after": {after}, "limit": {strconv.Itoa(lockPageSize)}})
	if p.Problem, err = absent(err); err != nil {
		return p, err
	}
	p.After = after
	if after != "" {
		p.Pager.First = with(r.Request, "after", "")
	}
	if p.Held.More {
		p.Pager.Next = with(r.Request, "after", p.Held.Locks[len(p.Held.Locks)-1].Key)
	}
	p.Seen = r.seen
	return p, r.addSemaphores(ctx, p.Held.Locks)
}

func showSession(ctx context.Context, r *reader) (web.View, error) {
	p, err := r.sessionWithLocks(ctx)
	p.Command = curl(r.Request, "", "session/info/"+consulclient.Escape(p.ID))
	return r.live("session", p.Title(), p), err
}

func confirmDestroy(ctx context.Context, r *reader) (web.View, error) {
	p, err := r.sessionWithLocks(ctx)
	p.Command = curl(r.Request, http.MethodPut, "session/destroy/"+consulclient.Escape(p.ID))
	return r.live("destroy", "Destroy a session", p), err
}

func destroySession(ctx context.Context, r *reader) (web.View, error) {
	// The API also reports success for a session that does not exist.
	s, err := r.sessionWithLocks(ctx)
	if err != nil {
		return web.View{}, err
	}
	if r.outdated(s.Version()) {
		return web.View{}, errKeysChanged
	}
	if _, err := r.Consul.Do(ctx, http.MethodPut, "/v1/session/destroy/"+consulclient.Escape(s.ID), nil, nil); err != nil {
		return web.View{}, err
	}
	return web.View{Redirect: "locks/sessions", Notice: "Destroyed the session " + web.Shorten(80, s.Title()) + "."}, nil
}
