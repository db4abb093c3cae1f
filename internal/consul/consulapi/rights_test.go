package consulapi

import (
	"context"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// Whoever may not change a node in the catalog must not have its agent do it.
func TestRightsAtTheAgent(t *testing.T) {
	t.Parallel()
	cert := policy.Certificate{Issuer: "aa", Serial: "01"}
	var who policy.Principal
	l := start(t, func(o *Options) {
		o.Principal, o.Operator = func(context.Context) policy.Principal { return who }, &twoServers{}
	})
	denied := fault.New(fault.Denied, "permission denied")
	agent := policy.NewAnonymous()
	l.dir.mu.Lock()
	l.dir.judge = func(who policy.Principal, op *catalog.Op) error { // as core decides
		isAgent := who.Role() == policy.RoleAgent
		switch {
		case who.IsAdmin() || who == agent:
			return nil
		case isAgent && op == nil, isAgent && op.Node != nil && op.Node.Name == who.Name():
			return nil
		}
		return denied
	}
	l.dir.mu.Unlock()
	const (
		nothing = iota
		reading
		own
		all
	)
	for name, x := range map[string]struct {
		who policy.Principal
		may int
	}{
		"nobody":          {policy.Principal{}, nothing},
		"a client":        {policy.NewHolder("ann", cert, policy.RoleClient, false), nothing},
		"a foreigner":     {policy.NewHolder("dev1", cert, policy.RoleNone, false), nothing},
		"a member's name": {policy.NewHolder("dev1", cert, policy.RoleMember, false), nothing},
		"another agent":   {policy.NewHolder("dev2", cert, policy.RoleAgent, false), reading},
		"its own agent":   {policy.NewHolder("dev1", cert, policy.RoleAgent, false), own},
		"an admin":        {policy.NewHolder("root", cert, policy.RoleAdmin, false), all},
		"where all may":   {policy.NewAnonymous(), all},
	} {
		who = x.who
		for _, e := range []struct {
			needs              int
			method, path, body string
		}{
			{reading, "GET", "/v1/agent/self", ""}, {reading, "GET", "/v1/agent/members", ""}, {reading, "GET", "/v1/agent/services", ""}, {reading, "GET", "/v1/agent/service/none", ""},
			{reading, "GET", "/v1/agent/checks", ""}, {reading, "GET", "/v1/agent/health/service/id/none", ""}, {reading, "GET", "/v1/agent/health/service/name/none", ""},
			{reading, "GET", "/v1/event/list", ""}, {reading, "GET", "/v1/status/leader", ""}, {reading, "GET", "/v1/status/peers", ""},
			{own, "PUT", "/v1/agent/service/register", `{"Name":"web"}`}, {own, "PUT", "/v1/agent/service/deregister/none", ""}, {own, "PUT", "/v1/agent/service/maintenance/none?enable=true", ""},
			{own, "PUT", "/v1/agent/check/register", `{"Name":"c","TTL":"15s"}`}, {own, "PUT", "/v1/agent/check/deregister/none", ""}, {own, "PUT", "/v1/agent/check/pass/none", ""},
			{own, "PUT", "/v1/agent/check/warn/none", ""}, {own, "PUT", "/v1/agent/check/fail/none", ""}, {own, "PUT", "/v1/agent/check/update/none", `{"Status":"passing"}`},
			{own, "PUT", "/v1/agent/maintenance?enable=false", ""}, {own, "PUT", "/v1/agent/reload", ""}, {own, "PUT", "/v1/agent/join/127.0.0.1:1", ""},
			{all, "PUT", "/v1/agent/force-leave/other", ""}, {all, "PUT", "/v1/event/fire/deploy", ""},
			{all, "GET", "/v1/operator/keyring", ""}, {all, "DELETE", "/v1/operator/keyring", `{"Key":"x"}`},
			{reading, "GET", "/v1/operator/raft/configuration", ""}, {reading, "GET", "/v1/operator/autopilot/configuration", ""},
			{reading, "GET", "/v1/operator/autopilot/health", ""}, {reading, "GET", "/v1/operator/autopilot/state", ""},
			{all, "DELETE", "/v1/operator/raft/peer?id=x", ""}, {all, "POST", "/v1/operator/raft/transfer-leader", ""}, {all, "PUT", "/v1/operator/autopilot/configuration", "{}"},
		} {
			a := l.do(e.method, e.path, e.body)
			if may := a.status != 403; may != (x.may >= e.needs) {
				t.Errorf("%s: %s %s: %d %s", name, e.method, e.path, a.status, a.body)
			}
			if a.status == 403 && !strings.HasPrefix(a.body, "Permission denied") {
				t.Errorf("%s: %s", name, a.body)
			}
		}
		who = policy.Principal{}
		if a := l.do("PUT", "/v1/agent/leave", ""); a.status != 403 {
			t.Fatalf("nobody made the agent leave: %d", a.status)
		}
	}
	// Every route of the agent is in one of the classes: nobody may do nothing.
	for at, e := range l.api.exact {
		if len(at) < 10 || at[:10] != "/v1/agent/" || e.by[anyMethod] != nil || at == tokenPath || at == "/v1/agent/connect/ca/roots" {
			continue
		}
		for _, method := range e.methods {
			if a := l.do(method, at+map[bool]string{true: "x", false: ""}[at[len(at)-1] == '/'], "{}"); a.status != 403 {
				t.Errorf("nobody: %s %s: %d %s", method, at, a.status, a.body)
			}
		}
	}
}

// subjects is a directory that knows one subject.
type subjects struct {
	Directory
	grant *policy.Grant
}

func (s subjects) OfSubject(string) *policy.Grant { return s.grant }
func (s subjects) OfToken(string) *policy.Grant   { return nil }

func (s subjects) Identify(_ context.Context, who policy.Principal, _ bool) (core.Caller, error) {
	return core.Caller{Who: who, View: policy.View{Grants: s}}, nil
}

// TestSubjectAtTheAgent: a subject with a service rule manages that service and nothing else.
func TestSubjectAtTheAgent(t *testing.T) {
	t.Parallel()
	cert := policy.Certificate{Issuer: "aa", Serial: "01"}
	who, refused := policy.NewHolder("root", cert, policy.RoleAdmin, false), 0
	l := start(t, func(o *Options) {
		o.Principal = func(context.Context) policy.Principal { return who }
		o.Refused = func(policy.Principal, string, error) { refused++ }
		o.Directory = subjects{o.Directory, &policy.Grant{Rules: policy.NewRules([]policy.Rule{{Space: policy.Service, Name: "web", Access: policy.AllowWrite}})}}
	})
	l.do("PUT", "/v1/agent/service/register", `{"Name":"db"}`)
	who = policy.NewHolder("web", cert, policy.RoleClient, false)
	for _, x := range []struct {
		status     int
		path, body string
	}{
		{200, "service/register", `{"Name":"web","Check":{"TTL":"1h"}}`}, {200, "check/pass/service:web", ""},
		{403, "service/register", `{"Name":"web","ID":"db"}`}, {403, "service/deregister/db", ""}, {403, "maintenance?enable=true", ""}, {403, "leave", ""},
	} {
		if a := l.do("PUT", "/v1/agent/"+x.path, x.body); a.status != x.status {
			t.Errorf("%s %s: %d %s", x.path, x.body, a.status, a.body)
		}
	}
	if a := l.do("GET", "/v1/agent/services", ""); !strings.Contains(a.body, "web") || strings.Contains(a.body, "db") || refused != 4 {
		t.Errorf("%d refusals were recorded, and the subject sees %s", refused, a.body)
	}
}

func TestAgentSelfShowsOnlyNamesToASubjectThatDiscovers(t *testing.T) {
	t.Parallel()
	who := policy.NewHolder("app", policy.Certificate{Issuer: "aa", Serial: "01"}, policy.RoleClient, false)
	for space, want := range map[policy.Space]struct {
		status int
		text   string
	}{
		policy.Key:   {403, "lacks permission 'agent:read'"},
		policy.Node:  {200, `{"Config":{"Datacenter":"dc1","NodeName":"dev1"}}`},
		policy.Agent: {200, `"DebugConfig"`},
	} {
		l := start(t, func(o *Options) {
			o.Principal = func(context.Context) policy.Principal { return who }
			o.Directory = subjects{o.Directory, &policy.Grant{Rules: policy.NewRules([]policy.Rule{{Space: space, Prefix: true, Access: policy.AllowRead}})}}
		})
		if a := l.get("/v1/agent/self"); a.status != want.status || !strings.Contains(a.body, want.text) {
			t.Errorf("with %s:read: got %d %s, want %+v", space, a.status, a.body, want)
		}
	}
}
