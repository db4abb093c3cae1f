// Package usage contains the console's pages that show which callers and prefixes use the cluster.
//
// The chart samples the counters whenever a browser asks for it, so nothing runs while no page is
// open. A prefix is scanned only when the user opens it.
package usage

import (
	"embed"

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
