package overview

import (
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/console/web"
)

const (
	expiryEvery = time.Minute
	shownCAs    = 3
)

// expiryRow is a certificate that the cluster itself depends on.
type expiryRow struct {
	Kind, Name string
	NotAfter   time.Time
	Renewal    string
	Expired    bool
}

type expiryPart struct {
	Rows    []expiryRow
	MoreCAs int
	Problem *web.Problem // why the CAs are absent
}

func (s *section) expiry(r *web.Request) (web.View, error) {
	status, err := s.currentStatus(r, badgeEvery)
	if err != nil {
		return web.View{}, err
	}
	part := &expiryPart{Rows: memberExpiry(status)}
	view := web.View{Template: "expiry", Data: part, Refresh: expiryEvery}
	if status.Mode == string(config.ModeServer) {
		ctx, cancel := r.Brief()
		defer cancel()
		list, err := api.ListCAs.Call(ctx, r.Cluster, api.None{})
		switch part.Problem = web.ProblemOf(err); {
		case part.Problem == nil:
		case part.Problem.State == "denied":
			view.Refresh = 0 // each refusal is an audit event
		case part.Problem.State == "unavailable":
			view.Refresh = statusEvery
		}
		cas := authorityExpiry(list.Authorities)
		part.MoreCAs = max(len(cas)-shownCAs, 0)
		part.Rows = append(part.Rows, cas[:len(cas)-part.MoreCAs]...)
	}
	slices.SortStableFunc(part.Rows, byExpiry)
	for i := range part.Rows {
		part.Rows[i].Expired = part.Rows[i].NotAfter.Before(time.Now())
	}
	return view, nil
}

func byExpiry(a, b expiryRow) int { return a.NotAfter.Compare(b.NotAfter) }

// memberExpiry returns the first member certificate to expire among those that are renewed
// automatically, and the first among those that are not.
func memberExpiry(s *admintypes.Status) (rows []expiryRow) {
	add := func(name string, c admintypes.StatusCertificate) {
		row := expiryRow{Kind: "Member", Name: name, NotAfter: c.NotAfter, Renewal: "manual"}
		if c.RenewsItself {
			row.Renewal = "automatic"
		}
		switch i := slices.IndexFunc(rows, func(r expiryRow) bool { return r.Renewal == row.Renewal }); {
		case i < 0:
			rows = append(rows, row)
		case row.NotAfter.Before(rows[i].NotAfter):
			rows[i] = row
		}
	}
	for _, c := range s.Certificates { // earlier releases report only these
		add(s.Name, c)
	}
	for _, m := range s.Members {
		if m.Certificate != nil {
			add(m.Name, *m.Certificate)
		}
	}
	return rows
}

// authorityExpiry returns the CAs in use, by expiry. The built-in CAs share a row, because they are
// created and rotated together.
func authorityExpiry(list []pkitypes.Info) (rows []expiryRow) {
	builtIn := expiryRow{Kind: "Built-in CAs", Renewal: "manual"}
	var names []string
	for _, a := range list {
		switch {
		case a.NotAfter == nil || a.Ended != nil:
		case a.Mode != pkitypes.ModeRole:
			rows = append(rows, expiryRow{Kind: "CA", Name: a.Name, NotAfter: *a.NotAfter, Renewal: "manual"})
		case names == nil || a.NotAfter.Before(builtIn.NotAfter):
			builtIn.NotAfter, names = *a.NotAfter, []string{a.Name}
		case a.NotAfter.Equal(builtIn.NotAfter):
			names = append(names, a.Name)
		}
	}
	if names != nil {
		builtIn.Name = strings.Join(names, ", ")
		rows = append(rows, builtIn)
	}
	slices.SortStableFunc(rows, byExpiry)
	return rows
}
