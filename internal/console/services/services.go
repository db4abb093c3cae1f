// Package services is the section of the console for Consul's services, nodes and sessions, and for
// the locks of Consul and etcd.
package services

import (
	"embed"
	"html/template"

	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// New returns the section.
func New() web.Section {
	withReader := new(section).withReader
	return web.Section{
		Links: []web.Link{
			{Group: "Discovery", Title: "Services", Path: "services", Icon: "service"},
			{Group: "Discovery", Title: "Nodes", Path: "nodes", Icon: "node"},
			{Group: "Discovery", Title: "Locks", Path: "locks", Icon: "lock"},
		},
		Files: files,
		Funcs: template.FuncMap{"first": firstOf, "rest": restOf, "pairs": pairs},
		Routes: map[string]web.Handler{
			"GET /services":               withReader(listServices),
			"GET /services/service":       withReader(showService),
			"GET /services/instance":      withReader(showInstance),
			"GET /nodes":                  withReader(listNodes),
			"GET /nodes/node":             withReader(showNode),
			"GET /locks":                  showLocks,
			"GET /locks/consul":           withReader(listConsulLocks),
			"GET /locks/sessions":         withReader(listSessions),
			"GET /locks/session":          withReader(showSession),
			"GET /locks/session/destroy":  withReader(confirmDestroy),
			"POST /locks/session/destroy": withReader(destroySession),
			"GET /locks/etcd":             withReader(listEtcdLocks),
			"GET /locks/queue":            withReader(showQueue),
			"GET /locks/leases":           withReader(listLeases),
			"GET /locks/lease":            withReader(showLease),
			"GET /locks/lease/revoke":     withReader(confirmRevoke),
			"POST /locks/lease/revoke":    withReader(revokeLease),
		},
	}
}
