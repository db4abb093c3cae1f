package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	serverNode    = "n-server"
	clientNode    = "n-client"
	managerSecret = "5f0c1d7e-6b1a-4c52-9a35-7d20e4b8c901"
	gossipKey     = "b3JhY2xlLW9yYWNsZS1vcmFjbGUtb3JhY2xlLTAxMjM="
)

func recoverySecret(agent string) string { return "recovery-secret-of-" + agent }

// aclCluster is a server agent and a client agent, either of Holdfast or of Consul.
type aclCluster struct {
	agents    map[string]*clustertest.Host
	member    *server // under `holdfast server`
	web       *http.Client
	certified map[string]*http.Client // by caller, under `holdfast server`
}

// startCluster starts both agents with ACLs enabled. Both programs get the same configuration,
// except that Consul's caches are disabled, because Consul does not invalidate them.
func (r *aclRunner) startCluster(t testkit.TB) {
	c := clustertest.New(t, clustertest.Consul, 1)
	c.CA, c.GossipKey, c.Token = nil, gossipKey, managerSecret
	agents := map[string]*clustertest.Host{serverNode: c.Members[0], clientNode: c.NewAgent(clientNode)}
	r.cluster = &aclCluster{agents: agents, web: &http.Client{Transport: &http.Transport{}, Timeout: responseTimeout}}
	for _, name := range []string{serverNode, clientNode} {
		h := agents[name]
		h.Name, h.Binary = name, r.binary
		inMemory(t, h)
		tokens := object{"agent": managerSecret, "agent_master": recoverySecret(name)}
		acl := object{
			"enabled": true, "default_policy": map[bool]string{true: "allow", false: "deny"}[r.acls.allow], "enable_key_list_policy": r.acls.listPolicy,
			"tokens": tokens,
		}
		if r.consul {
			acl["token_ttl"], acl["policy_ttl"], acl["role_ttl"] = "1ns", "1ns", "1ns"
		}
		h.Config = object{
			"datacenter": datacenter, "primary_datacenter": datacenter, "disable_host_node_id": true, "disable_coordinates": true, "log_level": "err", "acl": acl,
			"dns_config": object{"udp_answer_limit": 20}, "gossip_lan": object{"gossip_interval": "20ms"},
		}
		if name == serverNode {
			h.Config["performance"], tokens["master"] = object{"raft_multiplier": 1}, managerSecret
			c.Start()
		} else {
			if r.world.name == tokensOnly {
				h.Config["acl"] = object{"tokens": object{"agent": managerSecret}}
			}
			startClient(t, h)
		}
		h.Eventually(name+" serves ACL requests and is in the catalog", func() error { return r.ready(h) })
	}
}

// startClient starts a client agent. Consul 1.7.3 can panic at startup, if its ACL monitor runs
// before its list of servers exists, and is then started again.
func startClient(t testkit.TB, h *clustertest.Host) {
	h.Launch()
	testkit.Eventually(t, h.Name+" reads the catalog", func() error {
		if !h.Running() {
			if !h.Log.Contains("(*Client).monitorACLMode") {
				return testkit.Permanent(fmt.Errorf("%s has exited", h))
			}
			h.Launch()
		}
		return h.Call(clustertest.ConsulHTTP, "GET /v1/catalog/nodes", nil, nil)
	})
}

func (r *aclRunner) ready(h *clustertest.Host) error {
	if h.Name == serverNode || r.world.name != tokensOnly {
		if err := h.Call(clustertest.ConsulHTTP, "GET /v1/acl/policies", nil, nil); err != nil {
			return err
		}
	}
	// A client agent of Consul 1.7.3 starts in legacy ACL mode, in which it does not find a token that
	// has no policy, such as the anonymous token.
	if got, err := r.send(&aclCase{Client: h.Name == clientNode}, http.MethodGet, "agent/services", ""); err != nil {
		return err
	} else if got.outcome == noToken {
		return errors.New("the agent does not find the anonymous token")
	}
	_, checks, err := h.Request(clustertest.ConsulHTTP, "GET /v1/health/node/"+h.Name, "")
	if err == nil && !strings.Contains(checks, "serfHealth") {
		err = fmt.Errorf("got the checks %s, want serfHealth", checks)
	}
	return err
}

// secret returns the secret of the token that a case names.
func (r *aclRunner) secret(name, agent string) string {
	base, predecessor := strings.CutSuffix(name, "~")
	switch {
	case name == "" || name == outsider:
		return name
	case name == manager:
		return managerSecret
	case name == recovery:
		return recoverySecret(agent)
	case !predecessor && r.acls.objects["token"][base] != nil:
		return r.acls.objects["token"][base].secret
	case r.acls.deleted[base] != nil:
		return r.acls.deleted[base].secret
	}
	return unknownID
}

// prepare returns an HTTP request from the caller of a case, and the client that sends it.
func (r *aclRunner) prepare(ctx context.Context, c *aclCase, method, path, body string) (*http.Client, *http.Request, error) {
	subjectPort := clustertest.Client
	if !strings.HasPrefix(path, "/holdfast/") {
		subjectPort, path = clustertest.ConsulHTTP, "/v1/"+path
	}
	if r.world.withSubjects {
		req, err := http.NewRequestWithContext(ctx, method, r.cluster.member.URL(subjectPort)+path, strings.NewReader(body))
		return r.cluster.certified[c.As], req, err
	}
	secret, header := r.secret(c.As, c.agent()), http.Header{}
	switch {
	case secret == "":
	case c.Carry == "query":
		path = withQuery(path, "token="+url.QueryEscape(secret))
	case c.Carry == "bearer":
		header.Set("Authorization", "Bearer "+secret)
	default:
		header.Set("X-Consul-Token", secret)
	}
	req, err := http.NewRequestWithContext(ctx, method, r.cluster.agents[c.agent()].URL(clustertest.ConsulHTTP)+path, strings.NewReader(body))
	if err != nil {
		return nil, nil, err
	}
	header.Set("Accept-Encoding", "identity")
	req.Header = header
	return r.cluster.web, req, nil
}

func (r *aclRunner) send(c *aclCase, method, path, body string) (response, error) {
	web, req, err := r.prepare(context.Background(), c, method, path, body)
	if err != nil {
		return response{}, err
	}
	return exchange(web, req)
}

// exchange sends a request and classifies the response.
func exchange(web *http.Client, req *http.Request) (response, error) {
	resp, err := web.Do(req)
	if err != nil {
		return response{}, err
	}
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	got := response{
		outcome: passed, status: resp.StatusCode, raw: string(raw), body: decode(raw), index: resp.Header.Get("X-Consul-Index"),
		filtered: resp.Header.Get("X-Consul-Results-Filtered-By-ACLs") == "true",
	}
	switch path := req.URL.Path; {
	case got.status == http.StatusForbidden && strings.Contains(got.raw, "ACL not found"):
		got.outcome = noToken
	case got.status == http.StatusUnauthorized && str(got.body, "error") == "ACL not found": // from the admin API
		got.outcome = noToken
	case got.status == http.StatusForbidden, str(got.body, "error") == "user name is empty":
		got.outcome = forbidden
	case path == "/v1/txn":
		for _, e := range elements(at(got.body, "Errors")) {
			if index, _ := at(e, "OpIndex").(float64); strings.Contains(str(e, "What"), "Permission denied") {
				got.outcome, got.refused = forbidden, append(got.refused, int(index))
			}
		}
		got.body = with(with(object{}, "Results", at(got.body, "Results")), "Errors", at(got.body, "Errors"))
	case path == "/v1/catalog/services" && got.status == http.StatusOK:
		got.body = serviceNames(raw)
	}
	return got, err
}

// query sends a DNS query. In the response, the status 200 stands for NOERROR and 404 for NXDOMAIN.
func (r *aclRunner) query(c *aclCase) (response, error) {
	q := new(dns.Msg)
	switch c.Do {
	case "dns.service":
		q.SetQuestion(c.Name+".service.consul.", dns.TypeA)
	case "dns.srv":
		q.SetQuestion(c.Name+".service.consul.", dns.TypeSRV)
	case "dns.node":
		q.SetQuestion(c.Name+".node.consul.", dns.TypeA)
	default:
		name, err := dns.ReverseAddr(address(c.Name, false))
		if err != nil {
			return response{}, err
		}
		q.SetQuestion(name, dns.TypePTR)
	}
	client := dns.Client{Timeout: responseTimeout}
	answer, _, err := client.Exchange(q.SetEdns0(4096, false), r.cluster.agents[c.agent()].Address(clustertest.DNS))
	if err != nil {
		return response{}, err
	}
	records := map[string]bool{}
	for _, record := range answer.Answer {
		switch record := record.(type) {
		case *dns.A:
			records[record.A.String()] = true
		case *dns.SRV:
			records[fmt.Sprint(dns.SplitDomainName(record.Target)[0], ":", record.Port)] = true
		case *dns.PTR:
			records[dns.SplitDomainName(record.Ptr)[0]] = true
		}
	}
	got := response{outcome: passed, status: http.StatusOK, body: strings.Join(slices.Sorted(maps.Keys(records)), " "), raw: answer.String()}
	switch {
	case answer.Rcode == dns.RcodeNameError, c.Do == "dns.ptr" && len(records) == 0: // Consul asks its recursors, of which it has none
		got.status = http.StatusNotFound
	case answer.Rcode != dns.RcodeSuccess && len(records) == 0:
		got.outcome = noToken
	}
	return got, nil
}
