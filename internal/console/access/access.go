// Package access is a section of the console.
package access

import (
	"embed"

	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// New returns the section.
func New() web.Section {
	return web.Section{
		Links: []web.Link{{Group: "Security", Title: "Access", Path: "access", Icon: "user"}, {Group: "Security", Title: "Audit log", Path: "audit", Icon: "log"}},
		Files: files,
		Routes: map[string]web.Handler{
			"GET /access": func(*web.Request) (web.View, error) { return web.View{Template: "page", Title: "access"}, nil },
		},
	}
}
