// Package certificates is a section of the console.
package certificates

import (
	"embed"

	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// New returns the section.
func New() web.Section {
	return web.Section{
		Links: []web.Link{{Group: "Security", Title: "Certificates", Path: "certificates", Icon: "certificate"}, {Group: "Security", Title: "Authorities", Path: "authorities", Icon: "tree"}},
		Files: files,
		Routes: map[string]web.Handler{
			"GET /certificates": func(*web.Request) (web.View, error) { return web.View{Template: "page", Title: "certificates"}, nil },
		},
	}
}
