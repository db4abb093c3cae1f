package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"
)

const (
	serverNode    = "n-server"
	clientNode    = "n-client"
	managerSecret = "5f0c1d7e-6b1a-4c52-9a35-7d20e4b8c901"
	gossipKey     = "b3JhY2xlLW9yYWNsZS1vcmFjbGUtb3JhY2xlLTAxMjM="
)

func recoverySecret(agent string) string { return "recovery-secret-of-" + agent }

// The ports of an agent, as indexes of server.ports.
const (
	httpPort = iota
	dnsPort
	gossipPort
	rpcPort
	agentPorts
)

// aclCluster is a server agent and a client agent, either of Holdfast or of Consul.
type aclCluster struct {
	agents    map[string]*server
	gossip    string // the server's address
	web       *http.Client
	certified map[string]*http.Client // by caller, under `holdfast server`
}

// startCluster starts both agents with ACLs enabled. Both programs get the same configuration,
// except that Consul's caches are disabled, because Consul does not invalidate them.
func (r *aclRunner) startCluster() error {
	r.cluster = &aclCluster{agents: map[string]*server{}, web: &http.Client{Transport: &http.Transport{}, Timeout: patience}}
	for _, name := range []string{serverNode, clientNode} {
		dir, err := os.MkdirTemp(memory(), "holdfast-oracle-")
		if err != nil {
			return err
		}
		s := &server{binary: r.binary, dir: dir, done: make(chan struct{})}
		r.cluster.agents[name] = s
		if s.ports, err = freePorts(agentPorts); err != nil {
			return err
		}
		s.address = fmt.Sprint("127.0.0.1:", s.ports[httpPort])
		acl := object{
			"enabled": true, "default_policy": map[bool]string{true: "allow", false: "deny"}[r.acls.allow], "enable_key_list_policy": r.acls.listPolicy,
			"tokens": object{"agent": managerSecret, "agent_master": recoverySecret(name)},
		}
		conf := object{
			"node_name": name, "datacenter": datacenter, "primary_datacenter": datacenter, "data_dir": s.path("data"), "bind_addr": "127.0.0.1",
			"encrypt": gossipKey, "disable_update_check": true, "disable_host_node_id": true, "disable_coordinates": true, "log_level": "err", "acl": acl,
			"dns_config": object{"udp_answer_limit": 20}, "gossip_lan": object{"gossip_interval": "20ms"},
			"ports": object{"http": s.ports[httpPort], "dns": s.ports[dnsPort], "serf_lan": s.ports[gossipPort], "server": s.ports[rpcPort], "serf_wan": -1},
		}
		if name == serverNode {
			r.cluster.gossip = fmt.Sprint("127.0.0.1:", s.ports[gossipPort])
			conf["server"], conf["bootstrap"], conf["performance"] = true, true, object{"raft_multiplier": 1}
			acl["tokens"].(object)["master"] = managerSecret
		} else {
			conf["retry_join"], conf["retry_interval"] = []string{r.cluster.gossip}, "1s"
			if r.world.name == tokensOnly {
				conf["acl"] = object{"tokens": object{"agent": managerSecret}}
			}
		}
		args := []string{"consul", "agent", "-config-file", s.path("agent.json")}
		if r.consul {
			acl["token_ttl"], acl["policy_ttl"], acl["role_ttl"], args = "1ns", "1ns", "1ns", args[1:]
		}
		if err = os.WriteFile(s.path("agent.json"), []byte(encode(conf)), 0o600); err == nil {
			err = s.run(args)
		}
		if err == nil {
			err = r.awaitAgent(name)
		}
		if err != nil {
			return fmt.Errorf("%s: agent %s: %w\n%s", r.world.name, name, err, s.tail())
		}
	}
	return nil
}

// awaitAgent waits until an agent serves ACL requests and its node is in the catalog.
func (r *aclRunner) awaitAgent(name string) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	c := &aclCase{As: manager, Client: name == clientNode}
	for limit := time.Now().Add(time.Minute); ; <-tick.C {
		got, err := r.send(c, "GET", "acl/policies", "")
		if err == nil && (got.status == http.StatusOK || c.Client && r.world.name == tokensOnly) {
			if got, err = r.send(c, "GET", "health/node/"+name, ""); err == nil && strings.Contains(got.raw, "serfHealth") {
				return nil
			}
		}
		if time.Now().After(limit) {
			return errors.Join(fmt.Errorf("the agent is not ready: %d %s", got.status, got.raw), err)
		}
	}
}

func (c *aclCluster) stop() {
	for _, s := range c.agents {
		s.stop()
	}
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
	if r.world.withSubjects {
		req, err := http.NewRequestWithContext(ctx, method, r.cluster.agents[serverNode].url("https", consulPort.index)+"/v1/"+path, strings.NewReader(body))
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
	req, err := http.NewRequestWithContext(ctx, method, r.cluster.agents[c.agent()].url("http", httpPort)+"/v1/"+path, strings.NewReader(body))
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
	case got.status == http.StatusForbidden:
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
	client := dns.Client{Timeout: patience}
	answer, _, err := client.Exchange(q.SetEdns0(4096, false), fmt.Sprint("127.0.0.1:", r.cluster.agents[c.agent()].ports[dnsPort]))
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
