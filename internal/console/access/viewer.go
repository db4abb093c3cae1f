package access

import (
	"context"
	"errors"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/web"
)

// viewer is the console's user, as the cluster sees it.
type viewer struct {
	admintypes.AccessSelf
	MayList bool // the user may read the permissions of others

	// The remaining fields are set only for a Consul agent.
	ACLsOff bool
	Token   *aclToken // nil if the console has no token
}

// Etcd reports whether the cluster runs `holdfast etcd`.
func (v viewer) Etcd() bool { return v.Mode == string(config.ModeEtcd) }

// Consul reports whether the endpoint is a Consul agent.
func (v viewer) Consul() bool { return v.Mode == string(config.ModeConsul) }

// AuthOn reports whether etcd's user authentication is known to be enabled.
func (v viewer) AuthOn() bool { return v.AuthEnabled != nil && *v.AuthEnabled }

// Open reports whether every client has all permissions.
func (v viewer) Open() bool { return v.ACLsOff || v.Etcd() && v.AuthEnabled != nil && !*v.AuthEnabled }

// tab is a link to one of the access pages.
type tab struct{ Title, Path string }

// Tabs returns the pages that the cluster's mode has.
func (v viewer) Tabs() []tab {
	tabs := []tab{{"Subjects", "access"}, {"Roles", "access/roles"}, {"Tokens", "access/tokens"}}
	switch {
	case v.Etcd():
		tabs = []tab{{"Users", "access"}, {"Roles", "access/roles"}}
	case v.Consul():
		tabs = []tab{{"Tokens", "access"}, {"Policies", "access/policies"}, {"Roles", "access/roles"}}
	}
	if !v.MayList {
		tabs = tabs[1:] // The first tab has the address of the section, which every user is offered.
	}
	return append(tabs, tab{"Can X do Y?", "access/check"}, tab{"Your access", "access/self"})
}

// handler serves an access page.
type handler func(context.Context, *web.Request, viewer) (web.View, error)

var errOtherMode = fault.New(fault.Unsupported, "the cluster runs in a mode that does not have this page").
	WithHint("choose Access in the navigation")

// byMode identifies the user, and calls consul for a Consul agent and member for any other endpoint.
// A nil handler means that the page does not exist in that mode.
func byMode(member, consul handler) web.Handler {
	return func(r *web.Request) (web.View, error) {
		ctx, cancel := r.Brief()
		defer cancel()
		v, err := identify(ctx, r)
		h := member
		if v.Consul() {
			h = consul
		}
		switch {
		case err != nil:
			return web.View{}, err
		case h == nil:
			return web.View{}, errOtherMode
		case v.ACLsOff:
			return web.View{Template: "acls-off", Title: "Access"}, nil
		}

		v.MayList = r.Offers("access/check")
		if r.URL.Path == "/access" && !v.MayList {
			return web.View{Redirect: "access/self"}, nil
		}
		return h(ctx, r, v)
	}
}

func identify(ctx context.Context, r *web.Request) (v viewer, err error) {
	if v.AccessSelf, err = api.ShowSelf.Call(ctx, r.Cluster, api.None{}); !errors.Is(err, admintypes.ErrConsulAgent) {
		return v, err
	}
	v.Mode = string(config.ModeConsul)
	_, err = r.Consul.Get(ctx, "/v1/acl/token/self", nil, &v.Token)
	switch {
	case err == nil:
	case strings.Contains(err.Error(), "ACL support disabled"):
		v.ACLsOff = true
	case !denied(err): // Consul denies this request if it has no token
		return v, err
	}
	return v, nil
}

func denied(err error) bool { return err != nil && web.ProblemOf(err).State == "denied" }

// absent returns the page for a tab whose content could not be read. An outage is returned as an
// error, so that the page keeps its content and retries. A denied page does not refresh, because each
// denial is an audit event.
func absent(v viewer, path, what string, err error) (web.View, error) {
	p := web.ProblemOf(err)
	if p.State != "denied" && p.State != "unsupported" {
		return web.View{}, err
	}
	return web.View{Template: "absent", Title: "Access", Data: map[string]any{
		"Viewer": v, "Tab": path, "What": what, "Problem": p, "Own": ownPermissions(v),
	}}, nil
}
