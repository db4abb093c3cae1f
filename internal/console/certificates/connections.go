package certificates

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

// filterRows is the number of rows that the filter examines for one page.
const filterRows = 10 * pkitypes.MaxListed

// connection is a row in a table of connections.
type connection struct {
	pkitypes.Connections
	Certificate pkitypes.ListedCertificate
}

func (c connection) matches(text string) bool {
	fields := append([]string{c.From, c.Member, c.Port, c.Certificate.Authority, c.Certificate.Serial, c.Certificate.Subject, c.Certificate.CommonName}, c.Certificate.Names...)
	return strings.Contains(strings.ToLower(strings.Join(fields, "\n")), strings.ToLower(text))
}

// openConnections are the connections of some certificates to the members.
type openConnections struct {
	Rows    []connection      // at most pageRows
	Total   int               // number of connections, including those of omitted rows
	Omitted int               // number of omitted rows
	Missing map[string]string // see admintypes.Connected
	Problem *web.Problem
}

// Complete reports whether every member has reported its connections.
func (o openConnections) Complete() bool { return o.Problem == nil && len(o.Missing) == 0 }

func connectionsOf(ctx context.Context, r *web.Request, certificates ...pkitypes.ListedCertificate) openConnections {
	live, err := api.ListConnections.Call(ctx, r.Cluster, api.None{})
	o := openConnections{Missing: live.Missing, Problem: web.ProblemOf(err)}
	for _, c := range certificates {
		for _, open := range live.Certificates[c.Authority][c.Serial] {
			o.Rows, o.Total = append(o.Rows, connection{open, c}), o.Total+open.Count
		}
	}
	sortConnections(o.Rows)
	o.Omitted = max(0, len(o.Rows)-pageRows)
	o.Rows = o.Rows[:len(o.Rows)-o.Omitted]
	return o
}

func sortConnections(rows []connection) {
	slices.SortFunc(rows, func(a, b connection) int {
		return cmp.Or(cmp.Compare(a.Certificate.Authority, b.Certificate.Authority), cmp.Compare(a.Certificate.Serial, b.Certificate.Serial),
			cmp.Compare(a.From, b.From), cmp.Compare(a.Member, b.Member), cmp.Compare(a.Port, b.Port))
	})
}

// connectionsPage is the data of the template "connections".
type connectionsPage struct {
	openConnections
	Certificates int
	Filter       string
	From, Next   int          // offsets of this page and the next page; Next is 0 on the last page
	Unnamed      *web.Problem // why the rows show only serial numbers
}

func connections(r *web.Request) (web.View, error) {
	ctx, cancel := r.Brief()
	defer cancel()
	live, err := api.ListConnections.Call(ctx, r.Cluster, api.None{})
	if err != nil {
		return web.View{}, err
	}
	p := connectionsPage{Filter: strings.TrimSpace(r.FormValue("q")), From: offset(r)}
	p.Missing = live.Missing
	var all []connection
	for ca, serials := range live.Certificates {
		p.Certificates += len(serials)
		for serial, list := range serials {
			for _, open := range list {
				all = append(all, connection{open, pkitypes.ListedCertificate{IssuedInfo: pkitypes.IssuedInfo{Authority: ca, Serial: serial}}})
				p.Total += open.Count
			}
		}
	}
	sortConnections(all)
	if err := p.fill(ctx, r, all); err != nil {
		return web.View{}, err
	}
	return web.View{Template: "connections", Title: "Connections", Data: p, Refresh: refreshIdle}, nil
}

// offset returns the number of rows before the requested page.
func offset(r *web.Request) int {
	n, err := strconv.ParseInt(r.FormValue("from"), 10, 31)
	if err != nil {
		return 0
	}
	return max(0, int(n))
}

// fill selects the rows of the page, and reads the certificates of only the rows that it examines.
func (p *connectionsPage) fill(ctx context.Context, r *web.Request, all []connection) error {
	at, batch := min(p.From, len(all)), pageRows
	if p.Filter != "" {
		batch = pkitypes.MaxListed
	}
	for rows := range slices.Chunk(all[at:min(len(all), at+filterRows)], batch) {
		if err := describe(ctx, r, rows); errors.Is(err, backend.ErrNotServed) {
			p.Unnamed = web.ProblemOf(err)
		} else if err != nil {
			return err
		}
		for i := 0; i < len(rows) && len(p.Rows) < pageRows; i, at = i+1, at+1 {
			if rows[i].matches(p.Filter) {
				p.Rows = append(p.Rows, rows[i])
			}
		}
		if len(p.Rows) == pageRows {
			break
		}
	}
	if at < len(all) {
		p.Next = at
	}
	return nil
}

// describe completes the certificates of rows. A certificate without a record keeps only its name.
func describe(ctx context.Context, r *web.Request, rows []connection) error {
	var names []pkitypes.CertificateName
	for _, row := range rows {
		names = append(names, pkitypes.CertificateName{Authority: row.Certificate.Authority, Serial: row.Certificate.Serial})
	}
	found, err := find(ctx, r, slices.Compact(names))
	for i := range rows {
		c := &rows[i].Certificate
		if at := slices.IndexFunc(found, func(f pkitypes.ListedCertificate) bool { return f.Serial == c.Serial && f.Authority == c.Authority }); at >= 0 {
			*c = found[at]
		}
	}
	return err
}

func find(ctx context.Context, r *web.Request, names []pkitypes.CertificateName) ([]pkitypes.ListedCertificate, error) {
	page, err := api.FindCertificates.Call(ctx, r.Cluster, admintypes.FindCertificatesBody{Certificates: names})
	return page.Certificates, err
}
