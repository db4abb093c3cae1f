package consulapi

import (
	"net/http"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
)

const (
	kvPath      = "/v1/kv/"
	keyringPath = "/v1/operator/keyring"
	reloadPath  = "/v1/agent/reload"
)

// routes adds all supported endpoints.
func (a *API) routes() {
	const get, put, del = http.MethodGet, http.MethodPut, http.MethodDelete

	a.on(get, kvPath, (*call).kvGet)
	a.on(put, kvPath, (*call).kvPut)
	a.on(del, kvPath, (*call).kvDelete)
	a.on(put, "/v1/txn", (*call).txn)

	a.on(put, "/v1/session/create", (*call).sessionCreate)
	a.on(put, "/v1/session/destroy/", (*call).sessionDestroy)
	a.on(put, "/v1/session/renew/", (*call).sessionRenew)
	a.on(get, "/v1/session/info/", (*call).sessionInfo)
	a.on(get, "/v1/session/node/", (*call).sessionNode)
	a.on(get, "/v1/session/list", (*call).sessionList)

	a.on(put, "/v1/catalog/register", (*call).catalogRegister)
	a.on(put, "/v1/catalog/deregister", (*call).catalogDeregister)
	a.on(get, "/v1/catalog/datacenters", (*call).catalogDatacenters)
	a.on(get, "/v1/catalog/nodes", (*call).catalogNodes)
	a.on(get, "/v1/catalog/services", (*call).catalogServices)
	a.on(get, "/v1/catalog/service/", (*call).catalogService)
	a.on(get, "/v1/catalog/node/", (*call).catalogNode)
	a.on(get, "/v1/catalog/node-services/", (*call).catalogNodeServices)

	a.on(get, "/v1/coordinate/nodes", (*call).coordinateNodes)

	a.on(get, "/v1/health/node/", (*call).healthNode)
	a.on(get, "/v1/health/checks/", (*call).healthChecks)
	a.on(get, "/v1/health/state/", (*call).healthState)
	a.on(get, "/v1/health/service/", (*call).healthService)

	a.on(get, "/v1/holdfast/services", (*call).serviceSummaries)
	a.on(get, "/v1/holdfast/locks", (*call).locks)
	a.on(get, "/v1/holdfast/permitted", shared((*call).permitted))

	a.on(get, "/v1/status/leader", (*call).statusLeader)
	a.on(get, "/v1/status/peers", (*call).statusPeers)

	a.on(get, "/v1/snapshot", (*call).snapshotSave)
	a.on(put, "/v1/snapshot", (*call).snapshotRestore)

	a.on(put, "/v1/event/fire/", approved(agentapi.EventFire, (*call).eventFire))
	a.on(get, "/v1/event/list", shared(needs(policy.Browse, policy.Event, (*call).eventList)))

	a.keyringRoutes()

	a.on(get, "/v1/connect/ca/roots", (*call).roots)
	a.on(get, "/v1/agent/connect/ca/roots", (*call).roots)

	a.agentRoutes()
	a.aclRoutes()
	a.operatorRoutes()
	a.agentTLSRoutes()
	a.refusedRoutes()
}

// agentRoutes adds the endpoints of the local agent.
func (a *API) agentRoutes() {
	const get, put = http.MethodGet, http.MethodPut

	a.on(get, "/v1/agent/self", (*call).agentSelf)
	a.on(get, "/v1/agent/version", needsWithoutACLs(policy.Browse, policy.Node, (*call).agentVersion))
	a.on(get, "/v1/agent/metrics", needs(policy.Read, policy.Agent, (*call).agentMetrics))
	a.on(get, "/v1/agent/members", shared(needs(policy.Browse, policy.Node, (*call).agentMembers)))
	a.on(put, "/v1/agent/join/", joins((*call).agentJoin))
	a.on(put, "/v1/agent/leave", needs(policy.Write, policy.Agent, (*call).agentLeave))
	a.on(put, "/v1/agent/force-leave/", (*call).agentForceLeave)
	a.on(put, reloadPath, needs(policy.Write, policy.Agent, (*call).agentReload))
	a.on(put, "/v1/agent/maintenance", registers((*call).agentMaintenance))

	a.on(get, "/v1/agent/services", needs(policy.Browse, policy.Service, (*call).agentServices))
	a.on(get, "/v1/agent/service/", needs(policy.Browse, policy.Service, (*call).agentService))
	a.on(put, "/v1/agent/service/register", registers((*call).agentServiceRegister))
	a.on(put, "/v1/agent/service/deregister/", registers((*call).agentServiceDeregister))
	a.on(put, "/v1/agent/service/maintenance/", registers((*call).agentServiceMaintenance))

	a.on(get, "/v1/agent/checks", needs(policy.Browse, policy.Service, (*call).agentChecks))
	a.on(put, "/v1/agent/check/register", registers((*call).agentCheckRegister))
	a.on(put, "/v1/agent/check/deregister/", registers((*call).agentCheckDeregister))
	a.on(put, "/v1/agent/check/pass/", registers((*call).agentCheckPass))
	a.on(put, "/v1/agent/check/warn/", registers((*call).agentCheckWarn))
	a.on(put, "/v1/agent/check/fail/", registers((*call).agentCheckFail))
	a.on(put, "/v1/agent/check/update/", registers((*call).agentCheckUpdate))

	a.on(get, "/v1/agent/health/service/id/", needs(policy.Browse, policy.Service, (*call).agentHealthByID))
	a.on(get, "/v1/agent/health/service/name/", needs(policy.Browse, policy.Service, (*call).agentHealthByName))
}

// refusedRoutes adds the Consul endpoints that this build does not support. They return a
// descriptive error instead of status 404.
func (a *API) refusedRoutes() {
	for what, paths := range map[string][]string{
		"prepared queries":          {"/v1/query", "/v1/query/"},
		"the service mesh":          {"/v1/connect/", "/v1/agent/connect/", "/v1/catalog/connect/", "/v1/health/connect/", "/v1/health/ingress/", "/v1/catalog/gateway-services/", "/v1/discovery-chain/", "/v1/exported-services", "/v1/internal/"},
		"configuration entries":     {"/v1/config", "/v1/config/"},
		"cluster peering":           {"/v1/peering", "/v1/peering/", "/v1/peerings"},
		"network coordinates":       {"/v1/coordinate/"},
		"other operator endpoints":  {"/v1/operator/"},
		"namespaces and partitions": {"/v1/namespace", "/v1/namespace/", "/v1/namespaces", "/v1/partition", "/v1/partition/", "/v1/partitions"},
		"metrics streaming":         {"/v1/agent/metrics/stream"},
		"log streaming over HTTP":   {"/v1/agent/monitor"},
		"host information":          {"/v1/agent/host"},
	} {
		text := what + ": not supported in this build of Holdfast (see docs/compat/consul.md)"
		for _, at := range paths {
			a.on(anyMethod, at, func(*call) error { return refuse(http.StatusNotImplemented, "%s", text) })
		}
	}
}
