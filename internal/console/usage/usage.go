// Package usage contains the console's pages that show which callers and prefixes use the cluster.
//
// The chart samples the counters whenever a browser asks for it, so nothing runs while no page is
// open. A prefix is scanned only when the user opens it.
package usage

import (
	"context"
	"embed"
	"errors"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// New returns the section. All tabs share its history, so it must not be part of the console of a
// Consul agent, where they act for different users.
func New() web.Section {
	h := new(history)
	return web.Section{
		Links: []web.Link{{Title: "Usage", Path: "usage", Icon: "usage"}},
		Files: files,
		Routes: map[string]web.Handler{
			"GET /usage": func(r *web.Request) (web.View, error) {
				return web.View{Template: "usage", Title: "Usage", Data: r.FormValue("sort")}, nil
			},
			"GET /usage/callers": h.callers,
			"GET /usage/prefixes": func(r *web.Request) (web.View, error) {
				return web.View{Template: "prefixes", Title: "Usage by prefix", Data: prefixQuery(r)}, nil
			},
			"GET /usage/prefixes/scan": scan,
		},
	}
}

func prefixQuery(r *web.Request) admintypes.PrefixQuery {
	return admintypes.PrefixQuery{Keyspace: r.FormValue("keyspace"), Prefix: r.FormValue("prefix"), Limit: 50}
}

type scanPart struct {
	Keyspace, Prefix string
	Parents          []prefixRow // the prefixes above Prefix, shortest first
	Total            prefixRow
	Rows             []prefixRow
	Problem          *web.Problem
	TooSlow          bool
}

// Command returns the arguments of the equivalent command.
func (p *scanPart) Command() []string {
	words := []string{"top", "--by", "prefix"}
	if p.Prefix != "" {
		words = []string{"top", "--prefix", p.Prefix}
	}
	if p.Keyspace != "" {
		words = append(words, "--keyspace", p.Keyspace)
	}
	return words
}

type prefixRow struct {
	admintypes.PrefixUsage
	Label   string
	Opens   bool    // the row is a prefix with children of its own
	Percent float64 // of the total, including history
}

// scan reports a failure within its view, because the browser would repeat a request that failed.
func scan(r *web.Request) (web.View, error) {
	q := prefixQuery(r)
	part := &scanPart{Keyspace: q.Keyspace, Prefix: q.Prefix}
	view := web.View{Template: "scan", Data: part}
	report, err := api.MeasurePrefix.Call(r.Context(), r.Cluster, q)
	if err != nil {
		part.Problem, part.TooSlow = web.ProblemOf(err), errors.Is(r.Context().Err(), context.DeadlineExceeded)
		return view, nil
	}
	part.Keyspace, part.Total.PrefixUsage, part.Total.Label = report.Keyspace, report.Total, "All keys"
	above := ""
	for name := range strings.SplitAfterSeq(q.Prefix, "/") {
		if name != "" {
			part.Parents = append(part.Parents, prefixRow{PrefixUsage: admintypes.PrefixUsage{Prefix: above}, Label: part.Total.Label})
			above, part.Total.Label = above+name, name
		}
	}
	add := func(u admintypes.PrefixUsage, label string) {
		part.Rows = append(part.Rows, prefixRow{
			PrefixUsage: u, Label: label, Opens: u.Prefix != q.Prefix && strings.HasSuffix(u.Prefix, "/"),
			Percent: 100 * float64(u.Bytes+u.HistoryBytes) / float64(max(report.Total.Bytes+report.Total.HistoryBytes, 1)),
		})
	}
	for _, child := range report.Children {
		add(child, child.Prefix)
	}
	if report.Other != (admintypes.PrefixUsage{}) {
		add(report.Other, "")
	}
	return view, nil
}
