package access

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
	"holdfast.dev/holdfast/internal/security/audit"
)

// memberTimeout is how long a member that does not answer delays the events of the other members.
const memberTimeout = 5 * time.Second

// auditLogs are the audit logs of all members, for one request.
type auditLogs struct {
	cluster *backend.Cluster
	members []adminclient.AuditMember
	missing []missingLog
}

// missingLog is a log that could not be read.
type missingLog struct {
	Name, Endpoint string // either can be unknown
	log            string // empty if the member did not answer at all
	err            error  // nil if the console has no endpoint of the member
}

// Problem describes the failure.
func (m missingLog) Problem() *web.Problem { return web.ProblemOf(m.err) }

// logID returns the ID of a member's log, which is the field record of its exported events.
func logID(m adminclient.AuditMember) string { return m.Key[:min(16, len(m.Key))] }

var (
	errNoAuditor = fault.New(fault.Denied, "the audit log is not shown, because you may not read it").
			WithHint("it requires the role auditor or admin, the role root under `holdfast etcd`, or a token with `acl = \"write\"` on a Consul server")
	errNoSearch = fault.New(fault.Unsupported, "the member runs an earlier release, which cannot search its audit log").
			WithHint("upgrade the member, or run `holdfast audit show`")
)

// findLogs asks every member for the state of its log, which is not an audit event. It fails only if
// no member answers.
func findLogs(r *web.Request) (*auditLogs, error) {
	ctx, cancel := context.WithTimeout(r.Context(), memberTimeout)
	defer cancel()
	l := &auditLogs{cluster: r.Cluster}
	var failed []error
	err := r.Cluster.WithAll(func(c *adminclient.Client) error {
		l.members, failed = c.AuditMembers(ctx)
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, err := range failed {
		var e adminclient.EndpointError
		errors.As(err, &e)
		l.missing = append(l.missing, missingLog{Endpoint: e.Endpoint, err: l.classify(err)})
	}
	if len(l.members) == 0 {
		return nil, l.failure()
	}
	return l, nil
}

// classify converts an error of one member's client to a fault.
func (l *auditLogs) classify(err error) error {
	err = l.cluster.WithAll(func(*adminclient.Client) error { return err })
	if denied(err) && contains("permission denied", fault.From(err).Reason) {
		return errNoAuditor
	}
	return err
}

// failure returns the reason why no log could be read. A denial takes precedence over an outage, so
// that a member that is down does not keep the events on the page after access has ended.
func (l *auditLogs) failure() error {
	at := slices.IndexFunc(l.missing, func(m missingLog) bool { return denied(m.err) })
	return l.missing[max(at, 0)].err
}

// ask searches the log of one member.
func (l *auditLogs) ask(ctx context.Context, m adminclient.AuditMember, q audit.Query) (audit.Found, error) {
	found, err := m.Client.SearchAudit(ctx, q)
	if err = l.classify(err); errors.Is(err, backend.ErrNotServed) {
		err = errNoSearch
	}
	return found, err
}

// newest returns the number of the newest event in each log, except in logs that must be read again.
func (l *auditLogs) newest() cursor {
	c := cursor{}
	for _, m := range l.members {
		c[logID(m)] = m.Newest
	}
	for _, m := range l.missing {
		if !errors.Is(m.err, errNoSearch) {
			delete(c, m.log)
		}
	}
	return c
}

// changed reports whether other members answer than for seen, or a later event may match f.
func (l *auditLogs) changed(ctx context.Context, f audit.Filter, seen cursor) bool {
	return len(seen) != len(l.members) || slices.ContainsFunc(l.members, func(m adminclient.AuditMember) bool {
		after, known := seen[logID(m)]
		if !known || after == m.Newest {
			return !known
		}
		found, err := l.ask(ctx, m, audit.Query{Filter: f, After: after, Limit: 1})
		return len(found.Events) > 0 || found.Next != 0 || err != nil && !errors.Is(err, errNoSearch)
	})
}

// search returns a page of events from each log. It adds the logs that fail to l.missing, and returns
// an error only if all logs fail.
func (l *auditLogs) search(ctx context.Context, f audit.Filter, before cursor) (results []searched, _ error) {
	all, errs := make([]searched, len(l.members)), make([]error, len(l.members))
	var wg sync.WaitGroup
	for i, m := range l.members {
		wg.Go(func() {
			all[i].member = m
			all[i].Found, errs[i] = l.ask(ctx, m, audit.Query{Filter: f, Before: before[logID(m)], Limit: pageSize})
		})
	}
	wg.Wait()
	for i, m := range l.members {
		if errs[i] != nil {
			l.missing = append(l.missing, missingLog{Name: m.Name, Endpoint: m.Client.Endpoint(), log: logID(m), err: errs[i]})
		} else {
			results = append(results, all[i])
		}
	}
	if len(results) == 0 {
		return nil, l.failure()
	}
	return results, nil
}

// gaps returns the logs whose events are missing. If etcd's member list is available, gaps uses it to
// name the members that did not answer, and adds the members that no endpoint leads to.
func (l *auditLogs) gaps(ctx context.Context) []missingLog {
	gaps := slices.Clone(l.missing)
	for _, listed := range l.memberList(ctx) {
		if listed.Name == "" || slices.ContainsFunc(l.members, func(m adminclient.AuditMember) bool { return m.Name == listed.Name }) {
			continue
		}
		if at := slices.IndexFunc(gaps, func(m missingLog) bool { return slices.Contains(listed.ClientURLs, m.Endpoint) }); at >= 0 {
			gaps[at].Name = listed.Name
		} else {
			gaps = append(gaps, missingLog{Name: listed.Name})
		}
	}
	return gaps
}

// auditScope is a list of audited prefixes, and the members that have it.
type auditScope struct {
	Members  []string
	Prefixes []string
}

// scopes groups the members by their audited prefixes. A member of an earlier release does not report
// its prefixes, and is left out.
func (l *auditLogs) scopes() []auditScope {
	var scopes []auditScope
	for _, m := range l.members {
		if m.Prefixes == nil {
			continue
		}
		prefixes := slices.Sorted(slices.Values(m.Prefixes))
		at := slices.IndexFunc(scopes, func(s auditScope) bool { return slices.Equal(s.Prefixes, prefixes) })
		if at < 0 {
			at = len(scopes)
			scopes = append(scopes, auditScope{Prefixes: prefixes})
		}
		scopes[at].Members = append(scopes[at].Members, m.Name)
	}
	return scopes
}

// listedMember is an entry of etcd's member list.
type listedMember struct {
	Name       string
	ClientURLs []string
}

// memberList returns nil if the list is unavailable, as on a Consul agent. It needs no leader.
func (l *auditLogs) memberList(ctx context.Context) []listedMember {
	ctx, cancel := context.WithTimeout(ctx, memberTimeout)
	defer cancel()
	var list struct{ Members []listedMember }
	got, err := l.members[0].Client.Do(ctx, adminclient.RawRequest{Method: http.MethodPost, Target: "/v3/cluster/member/list", Body: []byte("{}")})
	if err != nil || got.Status != http.StatusOK || json.Unmarshal(got.Body, &list) != nil {
		return nil
	}
	return list.Members
}
