// Package keys is a section of the console.
package keys

import (
	"embed"

	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// New returns the section.
func New() web.Section {
	return web.Section{
		Links: []web.Link{{Group: "Store", Title: "etcd keys", Path: "keys", Icon: "store"}, {Group: "Store", Title: "Consul KV", Path: "kv", Icon: "list"}},
		Files: files,
		Routes: map[string]web.Handler{
			"GET /keys": func(*web.Request) (web.View, error) { return web.View{Template: "page", Title: "keys"}, nil },
		},
	}
}

// NewConsul returns the section with only the pages of the Consul KV store.
func NewConsul() web.Section { s := New(); s.Links = s.Links[1:]; return s }
