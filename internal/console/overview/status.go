package overview

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// Refresh intervals. Each status request makes the member probe all other members.
const (
	statusEvery = 3 * time.Second
	badgeEvery  = 10 * time.Second
)

// shownProblems is the number of problems that are visible without opening the list.
const shownProblems = 5

// currentStatus returns a status that is at most maxAge old.
func (s *section) currentStatus(r *web.Request, maxAge time.Duration) (*admintypes.Status, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	return s.status.recent(ctx, maxAge, func(ctx context.Context) (*admintypes.Status, error) {
		status := new(admintypes.Status)
		return status, r.Cluster.With(func(c *adminclient.Client) (err error) {
			*status, err = c.Status(ctx)
			return err
		})
	})
}

// verdict is the first thing on the overview, and the source of the navigation badge.
type verdict struct {
	Level           string // ok, warn or bad
	Summary, Detail string
	Count           int
	First, More     []admintypes.StatusNeed
}

func verdictOf(s *admintypes.Status) verdict {
	n := min(len(s.Needs), shownProblems)
	v := verdict{Level: "warn", Count: len(s.Needs), First: s.Needs[:n], More: s.Needs[n:]}
	v.Summary, v.Detail = s.Verdict()
	switch {
	case s.Healthy():
		v.Level = "ok"
	case s.Quorum.CanLose < 0, len(s.AlarmDetails) > 0:
		v.Level = "bad"
	}
	return v
}

// overviewPage is the data of the template "overview".
type overviewPage struct {
	*admintypes.Status
	Result    verdict
	Rows      []memberRow
	Followers []standbyRow
}

type memberRow struct {
	admintypes.StatusMember
	Queried bool
	Known   bool   // the member's applied index is known
	Lag     uint64 // log entries behind the member that has applied the most
	Used    int64  // bytes of the disk
	LowDisk bool
}

type standbyRow struct {
	backuptypes.Standby
	Missing bool
}

func (s *section) overview(r *web.Request) (web.View, error) {
	status, err := s.currentStatus(r, statusEvery/3)
	if p := web.ProblemOf(err); p != nil && (p.State == "denied" || p.State == "unsupported") {
		return withoutStatus(r, err), nil
	} else if err != nil {
		return web.View{}, err
	}
	page := overviewPage{Status: status, Result: verdictOf(status), Rows: memberRows(status)}
	for _, b := range status.Standbys {
		page.Followers = append(page.Followers, standbyRow{b, admintypes.StandbyMissing(b, time.Now())})
	}
	return web.View{Template: "overview", Title: "Overview", Data: page, Refresh: statusEvery}, nil
}

func memberRows(s *admintypes.Status) (rows []memberRow) {
	var newest uint64
	for _, m := range s.Members {
		newest = max(newest, m.AppliedIndex)
	}
	for _, m := range s.Members {
		row := memberRow{StatusMember: m, Queried: m.ID == s.Member, Known: m.AppliedIndex > 0, Lag: newest - m.AppliedIndex}
		if d := m.Disk; d != nil {
			row.Used, row.LowDisk = d.Total-d.Free, d.Free < diskspace.ClearLevel(d.Reserve, d.Total)
		}
		rows = append(rows, row)
	}
	slices.SortStableFunc(rows, func(a, b memberRow) int { return strings.Compare(a.Name, b.Name) })
	return rows
}

// limitedPage is the data of the template "overview-limited".
type limitedPage struct {
	Problem *web.Problem
	Agent   bool   // the endpoint is a Consul agent
	Leader  string // the address of the agent's leader
	Servers []string
}

// withoutStatus returns the overview for a user who may not read the status, or for an endpoint that
// has no status.
func withoutStatus(r *web.Request, cause error) web.View {
	page := &limitedPage{Problem: web.ProblemOf(cause)}
	view := web.View{Template: "overview-limited", Title: "Overview", Data: page, Refresh: badgeEvery}
	if !errors.Is(cause, backend.ErrNotServed) {
		// Each refusal is an audit event, so repeat the request only rarely.
		view.Refresh = time.Minute
		if fault.From(cause).Hint != admintypes.ConsulStatusHint {
			return view
		}
	}
	ctx, cancel := r.Brief()
	defer cancel()
	if got, err := r.Consul.Get(ctx, "/v1/status/leader", nil, &page.Leader); err == nil && got.Found() {
		page.Agent = true
		if _, err := r.Consul.Get(ctx, "/v1/status/peers", nil, &page.Servers); err != nil {
			page.Servers = nil
		}
	}
	return view
}

func (s *section) badge(r *web.Request) (web.View, error) {
	status, err := s.currentStatus(r, statusEvery+time.Second)
	if err != nil {
		return web.View{}, err
	}
	return web.View{Template: "badge", Data: overviewPage{Status: status, Result: verdictOf(status)}, Refresh: badgeEvery}, nil
}
