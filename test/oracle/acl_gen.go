package main

import (
	"slices"
	"strings"
)

// The names that cases are made of. Many are prefixes of others. The generator does not look at any
// response, so a seed produces the same cases for Holdfast and for Consul.
var (
	aclKeys          = []string{"a", "a/", "a/1", "a/b/1", "a/b/2", "ab", "b", "b/1"}
	aclPrefixes      = []string{"", "a", "a/", "a/b", "a/b/", "b", "b/"}
	externalNodes    = []string{"n1", "n12", "m1"} // nodes without an agent
	allNodes         = []string{"n1", "n12", "m1", serverNode, clientNode}
	aclServices      = []string{"web", "webshop", "db", "web-sidecar-proxy"}
	localServices    = []string{"web-a", "web-ab", "db-a"} // registered with an agent
	identityServices = []string{"web", "db", "web-a"}
	serviceIDs       = []string{"i1", "i2"}
	checkIDs         = []string{"c1", "c2"}
	aclEvents        = []string{"deploy", "deploy-db", "restart"}
	aclSessions      = []string{"s1", "s2", "s3"}
	aclNames         = map[string][]string{"policy": {"p1", "p2", "p3", "p4", "p5"}, "role": {"r1", "r2"}, "token": {"t1", "t2", "t3", "t4"}}

	nodeLabels = []string{"n", "n1", "n12", "n-", "m1", "N1", serverNode, clientNode}
	ruleLabels = map[string][]string{
		"key":     {"a", "a/", "a/1", "a/b/", "a/b/1", "ab", "b", "b/"},
		"service": {"web", "web-", "webshop", "web-a", "db", "db-a", "consul"},
		"node":    nodeLabels, "session": nodeLabels, "agent": {"n-", serverNode, clientNode},
		"event": {"deploy", "deploy-db", "restart"},
	}
)

func (g *gen) rules(kinds []string) (rules []rule) {
	for range 2 + g.IntN(12) {
		r := rule{Kind: pick(g, kinds), Access: pick(g, []string{"read", "read", "write", "write", "write", "deny"})}
		if labels := ruleLabels[r.Kind]; labels != nil {
			if r.Prefix = true; !g.in(3) {
				r.Label, r.Prefix = pick(g, labels), g.in(2)
			}
		}
		if r.Kind == "key" && r.Prefix && g.in(5) {
			r.Access = "list"
		}
		if !slices.ContainsFunc(rules, func(o rule) bool { return o.Kind == r.Kind && o.Label == r.Label && o.Prefix == r.Prefix }) {
			rules = append(rules, r)
		}
	}
	return rules
}

// some draws each name with a probability of one in n.
func (g *gen) some(names []string, n int) []string {
	return slices.DeleteFunc(slices.Clone(names), func(string) bool { return !g.in(n) })
}

func (g *gen) identity() identity {
	id := identity{Kind: pick(g, []string{"service", "service", "service", "node", "builtin/service", "builtin/node", "builtin/dns"})}
	switch {
	case strings.HasSuffix(id.Kind, "service"):
		id.Name = pick(g, identityServices)
	case strings.HasSuffix(id.Kind, "node"):
		id.Name = pick(g, allNodes)
	}
	if id.Kind == "node" || g.in(3) {
		id.Datacenter = pick(g, []string{datacenter, datacenter, otherDatacenter})
	}
	return id
}

// aclWrite draws a case that creates or replaces a policy, role or token.
func (g *gen) aclWrite(kind, name string) aclCase {
	c := aclCase{Do: kind + ".write", Name: name}
	if kind == "policy" {
		c.Rules = g.rules(slices.Concat([]string{"key", "key", "key", "service", "service", "node", "node"}, labeledKinds, unlabeledKinds))
		if c.JSON = g.in(4); g.in(6) {
			c.Datacenter = pick(g, []string{datacenter, otherDatacenter})
		}
		return c
	}
	if c.Policies = g.some(aclNames["policy"], 3); g.in(12) {
		c.Policies = append(c.Policies, globalManagement)
	}
	if kind == "token" {
		c.Roles = g.some(aclNames["role"], 3)
	}
	if g.in(3) {
		c.Identities = []identity{g.identity()}
	}
	return c
}

// aclChange draws a change of permissions.
func (g *gen) aclChange() aclCase {
	kind := pick(g, []string{"policy", "policy", "role", "token", "token"})
	switch name := pick(g, aclNames[kind]); {
	case g.in(6):
		return aclCase{Do: kind + ".delete", Name: name}
	case kind == "token" && g.in(5):
		return g.aclWrite(kind, anonymous)
	default:
		return g.aclWrite(kind, name)
	}
}

// aclOpening returns the cases with which the manager fills an empty cluster.
func (g *gen) aclOpening() (cases []aclCase) {
	for _, kind := range []string{"policy", "role", "token"} {
		for _, name := range aclNames[kind] {
			cases = append(cases, g.aclWrite(kind, name))
		}
	}
	cases = append(cases, g.aclWrite("token", anonymous))
	return append(cases, g.dataOpening()...)
}

func (g *gen) dataOpening() (cases []aclCase) {
	for _, key := range g.some(aclKeys, 2) {
		cases = append(cases, aclCase{Do: "kv.put", Name: key})
	}
	for range 5 {
		cases = append(cases, g.register())
	}
	return append(cases, aclCase{Do: "session.create", Name: "s1", Node: pick(g, allNodes)})
}

// aclNext draws a case.
func (g *gen) aclNext() (c aclCase) {
	managed := 8 // one in this many writes is the manager's, so that the data does not run out
	switch n := g.IntN(100); {
	case n < 6:
		c, managed = g.adminCase(), 4
	case n < 47:
		c = g.dataCase()
	case n < 58:
		c = g.catalogRead()
	case n < 74:
		c = g.agentCase()
	case n < 81:
		c = g.dnsCase()
	case n < 86:
		c = g.clusterCase()
	case n < 90:
		c = g.aclRead()
	case n < 91:
		c = aclCase{Do: pick(g, []string{"slot.default", "slot.default", "slot.dns"}), Name: pick(g, []string{"", "", "", "t1", "t2"})}
		managed = 2
	case n < 92:
		during := g.aclChange()
		during.As = manager
		c = aclCase{Do: "kv.list", Name: pick(g, aclPrefixes), Query: "recurse", During: &during}
	default:
		c, managed = g.aclChange(), 2
	}
	c.Client, c.Carry = g.in(2), pick(g, []string{"", "", "bearer", "query"})
	switch n, r := g.IntN(40), routes[c.Do]; {
	case strings.HasPrefix(c.Do, "dns."):
	case r.method != "GET" && !r.fatal && g.in(managed):
		c.As = manager
	case n < 5:
	case n == 5:
		c.As = pick(g, []string{"?", anonymous})
	case n == 6:
		c.As = pick(g, aclNames["token"]) + "~"
	case n == 7 && (r.local || c.Client && strings.HasPrefix(c.Do, "kv.")):
		c.As = recovery
	default:
		c.As = pick(g, aclNames["token"])
	}
	return c
}

// dataCase draws a request for the KV store, for sessions, or to change the catalog.
func (g *gen) dataCase() aclCase {
	key, prefix, session := pick(g, aclKeys), pick(g, aclPrefixes), pick(g, aclSessions)
	switch n := g.IntN(47); {
	case n < 3:
		return aclCase{Do: "kv.get", Name: key, Query: pick(g, []string{"", "", "raw", "stale"})}
	case n < 6:
		return aclCase{Do: "kv.list", Name: prefix, Query: "recurse"}
	case n < 10:
		return aclCase{Do: "kv.keys", Name: prefix, Query: pick(g, []string{"keys", "keys&separator=/", "keys&separator=/"})}
	case n < 16:
		return aclCase{Do: "kv.put", Name: key, Query: pick(g, []string{"", "", "", "cas=0"})}
	case n < 17:
		return aclCase{Do: "kv.delete", Name: key, Query: pick(g, []string{"", "", "cas=1"})}
	case n < 19:
		return aclCase{Do: "kv.tree", Name: prefix, Query: "recurse"}
	case n < 21:
		return aclCase{Do: "kv.lock", Name: key, Query: pick(g, []string{"acquire", "acquire", "release"}), Steps: []step{{Kind: "KV", Session: session}}}
	case n < 30:
		return g.transaction()
	case n < 32:
		return aclCase{Do: "session.create", Name: session, Node: g.spelling(pick(g, allNodes))}
	case n < 36:
		return aclCase{Do: pick(g, []string{"session.destroy", "session.renew", "session.info", "session.list"}), Name: session}
	case n < 37:
		return aclCase{Do: "session.node", Name: pick(g, allNodes)}
	case n < 44:
		return g.register()
	}
	s := g.catalogStep("delete")
	if s.Kind == "Node" {
		s.Node = g.spelling(s.Node)
	}
	return aclCase{Do: "deregister", Steps: []step{s}}
}

// spelling sometimes writes a node's name in upper case.
func (g *gen) spelling(node string) string {
	if g.in(2) && node == "n1" {
		return strings.ToUpper(node)
	}
	return node
}

func (g *gen) catalogStep(verb string) step {
	return g.entry(pick(g, []string{"Node", "Service", "Service", "Check", "Check"}), verb, pick(g, externalNodes))
}

// entry draws a step for a node, service or check. The service name of a check or of a deletion is
// often not the registered name.
func (g *gen) entry(kind, verb, node string) step {
	s := step{Kind: kind, Verb: verb, Node: node}
	switch kind {
	case "Node":
		s.Moved = g.in(5)
	case "Service":
		s.ID, s.Service = pick(g, serviceIDs), pick(g, aclServices)
	case "Check":
		if s.ID = pick(g, checkIDs); !g.in(3) {
			s.ServiceID, s.Service = pick(g, serviceIDs), pick(g, aclServices)
		}
	}
	return s
}

func (g *gen) register() aclCase {
	node := pick(g, externalNodes)
	steps := []step{g.entry("Node", "set", node)}
	steps[0].Skip = g.in(5)
	if !g.in(3) {
		steps = append(steps, g.entry("Service", "set", node))
	}
	if g.in(2) {
		steps = append(steps, g.entry("Check", "set", node))
	}
	return aclCase{Do: "register", Steps: steps}
}

func (g *gen) transaction() aclCase {
	c := aclCase{Do: pick(g, []string{"txn.read", "txn.kv", "txn"})}
	verbs, entryVerbs := []string{"get", "get-tree", "get-tree", "get-tree", "check-index", "check-session"}, []string{"get"}
	keys, entries := 1+g.IntN(2), 0
	switch {
	case c.Do == "txn":
		keys, entries = g.IntN(3)/2, pick(g, []int{1, 1, 1, 2, 3})
	case c.Do == "txn.read" && g.in(3):
		keys, entries = g.IntN(2), 1
	}
	if c.Do != "txn.read" {
		verbs = []string{"set", "set", "set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree", "get-tree", "check-not-exists"}
		entryVerbs = []string{"set", "set", "delete"}
	}
	for range keys {
		s := step{Kind: "KV", Verb: pick(g, verbs), Key: pick(g, aclKeys)}
		if strings.HasSuffix(s.Verb, "-tree") {
			s.Key = pick(g, aclPrefixes[1:])
		}
		if strings.HasSuffix(s.Verb, "lock") || s.Verb == "check-session" {
			s.Session = pick(g, aclSessions)
		}
		c.Steps = append(c.Steps, s)
	}
	node := pick(g, externalNodes)
	for range entries {
		s := g.catalogStep(pick(g, entryVerbs))
		s.Node = node
		c.Steps = append(c.Steps, s)
	}
	return c
}

func (g *gen) catalogRead() aclCase {
	c := aclCase{Do: pick(g, []string{"nodes", "services", "service", "node", "node-services", "health.node", "health.checks", "health.state", "health.service", "health.service"})}
	switch c.Do {
	case "node", "node-services", "health.node":
		c.Name = pick(g, allNodes)
	case "health.state":
		c.Name = pick(g, []string{"any", "passing"})
	case "service", "health.checks", "health.service":
		c.Name = pick(g, slices.Concat(aclServices, aclServices, []string{"consul", "web-a"}))
	}
	if (c.Do == "nodes" || c.Do == "health.service") && g.in(2) {
		c.Node = pick(g, externalNodes)
	}
	return c
}

func (g *gen) agentCase() aclCase {
	service, check := pick(g, serviceIDs), pick(g, checkIDs)
	enable := pick(g, []string{"enable=true", "enable=false"})
	switch n := g.IntN(32); {
	case n < 6:
		return aclCase{Do: pick(g, []string{"members", "local.services", "local.checks"})}
	case n < 9:
		return aclCase{Do: pick(g, []string{"local.service", "local.health.id"}), Name: service}
	case n < 10:
		return aclCase{Do: "local.health.name", Name: pick(g, localServices)}
	case n < 16:
		return aclCase{Do: "service.register", Steps: []step{{Kind: "Service", ID: service, Service: pick(g, localServices)}}}
	case n < 17:
		return aclCase{Do: "service.deregister", Name: service}
	case n < 18:
		return aclCase{Do: "service.maintenance", Name: service, Query: enable}
	case n < 23:
		return aclCase{Do: "check.register", Steps: []step{{Kind: "Check", ID: check, ServiceID: pick(g, []string{"", "i1", "i2"})}}}
	case n < 28:
		return aclCase{Do: pick(g, []string{"check.deregister", "check.pass", "check.warn", "check.fail", "check.update"}), Name: check}
	case n < 29:
		return aclCase{Do: "maintenance", Query: enable}
	}
	return aclCase{Do: pick(g, []string{"self", "metrics", "join", "leave", "reload"})}
}

func (g *gen) dnsCase() aclCase {
	c := aclCase{Do: pick(g, []string{"dns.service", "dns.srv", "dns.node", "dns.ptr"}), Name: pick(g, externalNodes)}
	if c.Do == "dns.service" || c.Do == "dns.srv" {
		c.Name = pick(g, aclServices)
	}
	return c
}

func (g *gen) clusterCase() aclCase {
	switch n := g.IntN(20); {
	case n < 3:
		return aclCase{Do: "event.fire", Name: pick(g, aclEvents)}
	case n < 6:
		return aclCase{Do: "event.list", Query: pick(g, []string{"", "name=deploy"})}
	case n < 8:
		return aclCase{Do: pick(g, []string{"keyring.list", "keyring.install", "keyring.use", "keyring.use", "keyring.remove", "keyring.remove"})}
	case n < 11:
		return aclCase{Do: pick(g, []string{"snapshot.save", "snapshot.restore"})}
	case n < 13:
		return aclCase{Do: pick(g, []string{"leader", "peers", "datacenters"})}
	}
	return pick(g, []aclCase{
		{Do: "raft"}, {Do: "raft.remove", Query: "id=" + unknownID}, {Do: "force-leave", Name: "ghost"},
		{Do: "autopilot"}, {Do: "autopilot.health"}, {Do: "autopilot.set", Query: "cas=999999999"},
	})
}

func (g *gen) aclRead() aclCase {
	if kind := pick(g, []string{"policy", "role", "token", "token"}); g.in(2) {
		return aclCase{Do: kind + ".read", Name: pick(g, aclNames[kind])}
	}
	do := pick(g, []string{"policies", "roles", "tokens", "tokens", "auth-methods", "binding-rules", "token.self", "token.self", "token.clone", "bootstrap"})
	return aclCase{Do: do, Name: "t1"}
}
