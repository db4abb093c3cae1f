// Package services is a section of the console.
package services

import (
	"embed"

	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// New returns the section.
func New() web.Section {
	return web.Section{
		Links: []web.Link{{Group: "Discovery", Title: "Services", Path: "services", Icon: "service"}, {Group: "Discovery", Title: "Nodes", Path: "nodes", Icon: "node"}, {Group: "Discovery", Title: "Locks", Path: "locks", Icon: "lock"}},
		Files: files,
		Routes: map[string]web.Handler{
			"GET /services": func(*web.Request) (web.View, error) { return web.View{Template: "page", Title: "services"}, nil },
		},
	}
}
