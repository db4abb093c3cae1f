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
	return web.Section{
		Links: []web.Link{
			{Group: "Discovery", Title: "Services", Path: "services", Icon: "service"},
			{Group: "Discovery", Title: "Nodes", Path: "nodes", Icon: "node"},
			{Group: "Discovery", Title: "Locks", Path: "locks", Icon: "lock"},
		},
		Files: files,
		Funcs: template.FuncMap{"first": firstOf, "rest": restOf, "pairs": pairs},
		Routes: map[string]web.Handler{
			"GET /services":               listServices,
			"GET /services/service":       showService,
			"GET /services/instance":      showInstance,
			"GET /nodes":                  listNodes,
			"GET /nodes/node":             showNode,
			"GET /locks":                  showLocks,
			"GET /locks/consul":           listConsulLocks,
			"GET /locks/sessions":         listSessions,
			"GET /locks/session":          showSession,
			"GET /locks/session/destroy":  confirmDestroy,
			"POST /locks/session/destroy": destroySession,
			"GET /locks/etcd":             listEtcdLocks,
			"GET /locks/queue":            showQueue,
			"GET /locks/leases":           listLeases,
			"GET /locks/lease":            showLease,
			"GET /locks/lease/revoke":     confirmRevoke,
			"POST /locks/lease/revoke":    revokeLease,
		},
	}
}
