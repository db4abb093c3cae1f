// Package access contains the console's pages for permissions and for the audit log. They mirror
// `holdfast access`, `holdfast credential`, `holdfast consul acl` and `holdfast audit show`.
package access

import (
	"embed"
	"html/template"
	"time"

	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

// listRefresh is how often lists of permissions and credentials are reloaded. A member reads all
// credentials for each list.
const listRefresh = 15 * time.Second

// New returns the section.
func New() web.Section {
	return web.Section{
		Links: []web.Link{
			{Group: "Security", Title: "Access", Path: "access", Icon: "user"},
			{Group: "Security", Title: "Audit log", Path: "audit", Icon: "log"},
		},
		Files: files,
		Funcs: template.FuncMap{"operands": operands, "brief": brief, "kindName": kindName, "serial": serial},
		Routes: map[string]web.Handler{
			"GET /access":                byMode(listSubjects, listACLTokens),
			"GET /access/subject":        byMode(showSubject, nil),
			"GET /access/roles":          byMode(listRoles, listACLRoles),
			"GET /access/role":           byMode(showEtcdRole, nil),
			"GET /access/tokens":         byMode(listTokens, listACLTokens),
			"GET /access/tokens/revoke":  byMode(confirmRevocation, nil),
			"POST /access/tokens/revoke": byMode(revokeToken, nil),
			"GET /access/token":          byMode(nil, showACLToken),
			"GET /access/policies":       byMode(nil, listACLPolicies),
			"GET /access/policy":         byMode(nil, showACLPolicy),
			"GET /access/check":          byMode(check, check),
			"GET /access/self":           byMode(showSelf, showOwnACLToken),
			"GET /audit":                 showAuditLog,
			"GET /audit/events":          listEvents,
			"GET /audit/event":           showEvent,
		},
	}
}
