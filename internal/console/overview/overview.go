// Package overview is a section of the console.
package overview

import (
	"embed"

	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// New returns the section.
func New() web.Section {
	return web.Section{
		Links: []web.Link{{Title: "Overview", Path: "overview", Icon: "overview"}, {Title: "Backups", Path: "backups", Icon: "backup"}},
		Files: files,
		Routes: map[string]web.Handler{
			"GET /overview": func(*web.Request) (web.View, error) { return web.View{Template: "page", Title: "overview"}, nil },
		},
	}
}
