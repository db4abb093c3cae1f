package consulagent_test

import (
	"fmt"
	"sync"
	"testing"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/consul/dnsapi"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// resolves returns the number of addresses of a service, or -1 if the query fails.
func (r *testAgent) resolves(service string) int {
	m, err := dns.Exchange(new(dns.Msg).SetQuestion(service+".service.consul.", dns.TypeA), r.Config.Consul.DNS[0])
	if err != nil || m.Rcode == dns.RcodeServerFailure {
		return -1
	}
	return len(m.Answer)
}

// TestACLsHoldWithoutQuorum restarts a client agent and the last of three servers.
func TestACLsHoldWithoutQuorum(t *testing.T) {
	t.Parallel()
	last := aclAgent(t, "s0", nil, true)
	servers, client := []*testAgent{last, aclAgent(t, "s1", last, true), aclAgent(t, "s2", last, true)}, aclAgent(t, "client", last, false)
	for _, r := range []*testAgent{last, client} {
		r.Config.Consul.DNS, r.Config.Consul.MaxStale = []string{inprocess.Address(t)}, dnsapi.AnyAge
	}
	inprocess.Start(servers...)
	client.Start()
	web, _ := last.token(t, "web", `service "web" { policy = "read" } node_prefix "" { policy = "read" }`)
	deleted, id := last.token(t, "deleted", `service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }`)
	last.want(t, rootToken, "DELETE acl/token/"+id, 200, "true")
	for _, name := range []string{"web", "db"} {
		last.want(t, rootToken, fmt.Sprintf(`PUT catalog/register {"Node":"external","Address":"192.0.2.1","Service":{"Service":%q}}`, name), 200, "true")
	}
	last.want(t, rootToken, "PUT kv/secret HUSH", 200, "true")
	for _, r := range []*testAgent{last, client} {
		r.want(t, rootToken, fmt.Sprintf(`PUT agent/token/default {"Token":%q}`, web), 200, "")
	}
	inprocess.Settle(servers...)
	for _, r := range []*testAgent{servers[1], servers[2], last, client} {
		r.Stop()
	}
	last.Launch()
	client.Launch()

	var needLeader sync.WaitGroup
	for _, r := range []*testAgent{last, client} {
		r.await(t, "GET health/service/db?stale", "external")
		r.want(t, web, "GET kv/secret?stale", 403, "!HUSH")
		r.want(t, "anonymous", "GET health/service/web?stale", 200, "!external")
		r.want(t, web, "GET health/service/db?stale", 200, "!external")
		if !testing.Short() { // each request waits for a leader
			needLeader.Go(func() { r.want(t, deleted, "GET health/service/web?stale", 500, "!external") })
			needLeader.Go(func() { r.want(t, web, "GET health/service/web", 500, "!external") })
		}
	}
	needLeader.Wait()
	for _, r := range []*testAgent{last, client} {
		r.want(t, web, "GET health/service/web?stale", 200, "external")
		testkit.Until(t, r.Config.Name+" resolves only the service that its token may read", func() bool { return r.resolves("web") == 1 && r.resolves("db") == 0 })
	}
}
