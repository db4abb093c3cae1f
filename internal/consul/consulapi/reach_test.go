package consulapi

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/autopilot"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// reach states who authorizes a route.
type reach int

const (
	// forwarded routes pass the caller to a server, which performs the request.
	forwarded reach = iota + 1
	// decidedByServers routes run on the agent, but concern other agents or the catalog.
	decidedByServers
	// thisAgent routes read or change only this agent.
	thisAgent
	// public routes need no permission.
	public
)

// reaches classifies every supported route. Before you add a route as thisAgent or public, check
// that it neither changes nor reveals anything beyond this agent.
func reaches() map[string]reach {
	all := map[string]reach{}
	for class, routes := range map[reach]string{
		forwarded: `GET,PUT,DELETE:kv/ PUT:txn PUT:session/create PUT:session/destroy/ PUT:session/renew/ GET:session/info/ GET:session/node/ GET:session/list
			PUT:catalog/register PUT:catalog/deregister GET:catalog/nodes GET:catalog/services GET:catalog/service/ GET:catalog/node/ GET:catalog/node-services/
			GET:health/node/ GET:health/checks/ GET:health/state/ GET:health/service/ GET:holdfast/services GET:holdfast/locks GET,PUT:snapshot *:acl/
			GET,POST,PUT,DELETE:operator/keyring GET,PUT:operator/tls GET:operator/raft/configuration DELETE:operator/raft/peer POST:operator/raft/transfer-leader
			GET,PUT:operator/autopilot/configuration GET:operator/autopilot/health GET:operator/autopilot/state GET:coordinate/nodes`,
		decidedByServers: `GET:holdfast/permitted PUT:event/fire/ GET:event/list GET:agent/members PUT:agent/join/ PUT:agent/force-leave/ PUT:agent/maintenance
			PUT:agent/service/register PUT:agent/service/deregister/ PUT:agent/service/maintenance/ PUT:agent/check/register PUT:agent/check/deregister/
			PUT:agent/check/pass/ PUT:agent/check/warn/ PUT:agent/check/fail/ PUT:agent/check/update/`,
		thisAgent: `GET:agent/self GET:agent/metrics PUT:agent/leave PUT:agent/reload PUT:agent/token/ GET:agent/services GET:agent/service/ GET:agent/checks
			GET:agent/health/service/id/ GET:agent/health/service/name/`,
		public: `GET:status/leader GET:status/peers GET:catalog/datacenters GET:agent/version GET:connect/ca/roots GET:agent/connect/ca/roots`,
	} {
		for route := range strings.FieldsSeq(routes) {
			methods, path, _ := strings.Cut(route, ":")
			for method := range strings.SplitSeq(methods, ",") {
				all[method+" /v1/"+path] = class
			}
		}
	}
	return all
}

var errServersRefuse = fault.New(fault.Denied, "the servers refuse")

// refusingServers refuses every caller that an agent asks about.
type refusingServers struct{ Directory }

func (refusingServers) Identify(context.Context, policy.Principal, bool) (core.Caller, error) {
	return core.Caller{}, errServersRefuse
}

func (refusingServers) Operate(context.Context, policy.Principal, autopilot.Request) (autopilot.Answer, error) {
	return autopilot.Answer{}, errServersRefuse
}

func (refusingServers) Servers(context.Context, policy.Principal) ([]core.Server, error) {
	return []core.Server{{Leader: true}}, nil
}

// TestEveryRouteIsClassified uses a client agent that has no ACL settings.
func TestEveryRouteIsClassified(t *testing.T) {
	t.Parallel()
	slots, err := agenttoken.Open(agenttoken.Options{Forwards: true})
	if err != nil {
		t.Fatal(err)
	}
	l := start(t, func(o *Options) {
		o.Tokens, o.Directory, o.Operator = slots, refusingServers{o.Directory}, refusingServers{}
		o.Approve = func(context.Context, policy.Principal, agentapi.Approval) error { return errServersRefuse }
		o.AgentTLS = func(context.Context, policy.Principal, agenttls.Command) (agenttls.Status, error) {
			return agenttls.Status{}, errServersRefuse
		}
	})
	classes := reaches()
	for at, e := range l.api.exact {
		path := at
		if strings.HasSuffix(at, "/") {
			path += "127.0.0.1:1"
		}
		for _, method := range e.methods {
			switch classes[method+" "+at] {
			case 0:
				if method != anyMethod || l.do("GET", path, "").status != http.StatusNotImplemented {
					t.Errorf("%s %s is not classified; see reaches", method, at)
				}
			case decidedByServers:
				if got := l.do(method, path, "{}"); !strings.Contains(got.body, errServersRefuse.Reason) {
					t.Errorf("%s %s did not ask the servers: %d %s", method, at, got.status, got.body)
				}
			}
			delete(classes, method+" "+at)
		}
	}
	for route := range classes {
		t.Errorf("%s is classified, but does not exist", route)
	}
}
