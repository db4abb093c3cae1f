package main

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

// aclCase is one request to Consul's API. It refers to tokens, policies, roles and sessions by
// names of the oracle's own, so it keeps its meaning when earlier cases are removed.
type aclCase struct {
	As     string `json:",omitempty"` // a token; NAME~ is its deleted predecessor; empty: no token
	Client bool   `json:",omitempty"` // sent to the client agent
	Carry  string `json:",omitempty"` // bearer or query; empty: X-Consul-Token
	Do     string // a key of routes
	Name   string `json:",omitempty"` // the last part of the path, or the object to write
	Query  string `json:",omitempty"`
	Node   string `json:",omitempty"` // a session's node, or the node that ?filter selects
	Steps  []step `json:",omitempty"`
	holding
	JSON   bool     `json:",omitempty"` // the rules are written in JSON
	During *aclCase `json:",omitempty"` // a change of permissions while the request blocks
}

// step is an operation of a transaction, or a part of a registration.
type step struct {
	Kind      string // KV, Node, Service or Check
	Verb      string `json:",omitempty"`
	Key       string `json:",omitempty"`
	Session   string `json:",omitempty"`
	Node      string `json:",omitempty"`
	Moved     bool   `json:",omitempty"` // the node has its second address
	Skip      bool   `json:",omitempty"` // SkipNodeUpdate
	ID        string `json:",omitempty"`
	Service   string `json:",omitempty"` // the name of the service
	ServiceID string `json:",omitempty"` // of a check
}

func (c *aclCase) agent() string {
	if c.Client {
		return clientNode
	}
	return serverNode
}

// route is an endpoint of Consul's API.
type route struct {
	method, path string // the case's name is appended to a path that ends with a slash
	// changes lists the parts of the data that the request can change. If it is empty, the response is
	// compared with the manager's, unless the route is opaque.
	changes []string
	opaque  bool // the response is not compared, because it varies
	fatal   bool // the request would disturb the cluster, so it is sent only if it must be refused
	local   bool // the agent decides without a server, and accepts its recovery token
}

func read(path string) route { return route{method: "GET", path: path} }

func write(method, path string, changes ...string) route {
	return route{method: method, path: path, changes: changes, opaque: true}
}

func (r route) varying() route { r.opaque = true; return r }
func (r route) refused() route { r.fatal = true; return r }
func (r route) locally() route { r.local = true; return r }

// The requests of keyring, operator and snapshot are chosen to have no effect if they are allowed.
var routes = map[string]route{
	"kv.get": read("kv/"), "kv.list": read("kv/"), "kv.keys": read("kv/"),
	"kv.put": write("PUT", "kv/", "key"), "kv.lock": write("PUT", "kv/", "key"),
	"kv.delete": write("DELETE", "kv/", "key"), "kv.tree": write("DELETE", "kv/", "key"),
	"txn.read": {method: "PUT", path: "txn"}, "txn.kv": write("PUT", "txn", "key"), "txn": write("PUT", "txn", "catalog", "session", "key"),

	"session.create": write("PUT", "session/create", "session"), "session.destroy": write("PUT", "session/destroy/", "session", "key"),
	"session.renew": write("PUT", "session/renew/"),
	"session.info":  read("session/info/"), "session.node": read("session/node/"), "session.list": read("session/list"),

	"register": write("PUT", "catalog/register", "catalog"), "deregister": write("PUT", "catalog/deregister", "catalog", "session", "key"),
	"nodes": read("catalog/nodes"), "services": read("catalog/services"), "service": read("catalog/service/"),
	"node": read("catalog/node/"), "node-services": read("catalog/node-services/"),
	"health.node": read("health/node/"), "health.checks": read("health/checks/"), "health.state": read("health/state/"),
	"health.service": read("health/service/"),

	"members": read("agent/members").locally(), "local.services": read("agent/services").locally(), "local.checks": read("agent/checks").locally(),
	"local.service": read("agent/service/").locally(), "local.health.id": read("agent/health/service/id/").locally(),
	"local.health.name":   read("agent/health/service/name/").locally(),
	"service.register":    write("PUT", "agent/service/register", "agent").locally(),
	"service.deregister":  write("PUT", "agent/service/deregister/", "agent").locally(),
	"service.maintenance": write("PUT", "agent/service/maintenance/", "agent").locally(),
	"check.register":      write("PUT", "agent/check/register", "agent").locally(),
	"check.deregister":    write("PUT", "agent/check/deregister/", "agent").locally(),
	"check.pass":          write("PUT", "agent/check/pass/", "agent").locally(), "check.warn": write("PUT", "agent/check/warn/", "agent").locally(),
	"check.fail": write("PUT", "agent/check/fail/", "agent").locally(), "check.update": write("PUT", "agent/check/update/", "agent").locally(),
	"maintenance": write("PUT", "agent/maintenance", "agent").locally(),
	"self":        read("agent/self").varying().locally(), "metrics": read("agent/metrics").varying().locally(),
	"join": write("PUT", "agent/join/").locally(), "leave": write("PUT", "agent/leave").refused().locally(),
	"reload": write("PUT", "agent/reload").refused().locally(), "force-leave": write("PUT", "agent/force-leave/"),
	"slot.default": write("PUT", "agent/token/default").locally(), "slot.dns": write("PUT", "agent/token/dns").locally(),

	"event.fire": write("PUT", "event/fire/"), "event.list": read("event/list"),
	"keyring.list": read("operator/keyring").varying(), "keyring.install": write("POST", "operator/keyring"),
	"keyring.use": write("PUT", "operator/keyring").refused(), "keyring.remove": write("DELETE", "operator/keyring").refused(),
	"raft": read("operator/raft/configuration"), "raft.remove": write("DELETE", "operator/raft/peer"),
	"autopilot": read("operator/autopilot/configuration"), "autopilot.set": write("PUT", "operator/autopilot/configuration"),
	"autopilot.health": read("operator/autopilot/health").varying(),
	"snapshot.save":    read("snapshot").varying(), "snapshot.restore": write("PUT", "snapshot"),
	"leader": read("status/leader"), "peers": read("status/peers"), "datacenters": read("catalog/datacenters"),

	"policy.write": write("PUT", "acl/policy/", "acl"), "role.write": write("PUT", "acl/role/", "acl"), "token.write": write("PUT", "acl/token/", "acl"),
	"policy.delete": write("DELETE", "acl/policy/", "acl"), "role.delete": write("DELETE", "acl/role/", "acl"),
	"token.delete": write("DELETE", "acl/token/", "acl"), "token.clone": write("PUT", "acl/token/", "acl").refused(),
	"policy.read": read("acl/policy/"), "role.read": read("acl/role/"), "token.read": read("acl/token/"),
	"policies": read("acl/policies"), "roles": read("acl/roles"), "tokens": read("acl/tokens"),
	"auth-methods": read("acl/auth-methods"), "binding-rules": read("acl/binding-rules"),
	"token.self": read("acl/token/self").varying(), "bootstrap": write("PUT", "acl/bootstrap", "acl"),

	"dns.service": {}, "dns.srv": {}, "dns.node": {}, "dns.ptr": {},
}

// decidedByAgent reports whether the agent that receives a request resolves the token itself.
func decidedByAgent(c *aclCase) bool {
	return routes[c.Do].local || strings.HasPrefix(c.Do, "event.") || strings.HasPrefix(c.Do, "keyring.") || c.Do == "force-leave"
}

// needsLocalACLs reports whether ACLs apply to a request only if the agent itself enables them.
func needsLocalACLs(c *aclCase) bool {
	return strings.HasPrefix(routes[c.Do].path, "acl/") || strings.HasPrefix(c.Do, "slot.") || strings.HasPrefix(c.Do, "local.") ||
		slices.Contains([]string{"self", "metrics", "leave", "reload"}, c.Do)
}

const unknownID = "0badc0de-0000-4000-8000-000000000000"

// request returns the path, with its query, and the body of a case.
func (r *aclRunner) request(c *aclCase) (path, body string) {
	if isAdminRoute(c.Do) {
		return r.adminRequest(c)
	}
	name, query := c.Name, c.Query
	kind, verb, _ := strings.Cut(c.Do, ".")
	r.serial++
	switch c.Do {
	case "kv.put", "event.fire":
		body = fmt.Sprint("v", r.serial)
	case "kv.lock":
		query += "=" + r.sessionID(c.Steps[0].Session)
	case "txn.read", "txn.kv", "txn":
		var ops []object
		for _, s := range c.Steps {
			ops = append(ops, r.operation(s))
		}
		body = encode(ops)
	case "session.create":
		body = encode(object{"Name": c.Name, "Node": c.Node, "LockDelay": "0s", "Checks": []string{}, "NodeChecks": []string{}})
	case "session.destroy", "session.renew", "session.info":
		name = r.sessionID(name)
	case "register", "deregister":
		body = encode(registration(c))
	case "service.register":
		body = encode(object{"ID": c.Steps[0].ID, "Name": c.Steps[0].Service, "Port": 1 + r.serial%60000})
	case "check.register":
		body = encode(object{"ID": c.Steps[0].ID, "Name": fmt.Sprint("c", r.serial), "ServiceID": c.Steps[0].ServiceID, "TTL": "10h"})
	case "check.update":
		body = encode(object{"Status": "passing", "Output": fmt.Sprint(r.serial)})
	case "join":
		name = r.cluster.agents[serverNode].Address(clustertest.Gossip)
	case "slot.default", "slot.dns":
		body = encode(object{"Token": r.secret(c.Name, "")})
	case "keyring.install", "keyring.use", "keyring.remove":
		body = encode(object{"Key": gossipKey})
	case "autopilot.set":
		body = "{}"
	case "snapshot.restore":
		body = "This is not a snapshot."
	case "policy.write", "role.write", "token.write":
		body = encode(r.definition(kind, c))
	}
	path = routes[c.Do].path
	if strings.HasPrefix(path, "acl/") && strings.HasSuffix(path, "/") {
		switch o := r.acls.objects[kind][name]; {
		case o != nil:
			name = o.id
		case verb == "write":
			path = strings.TrimSuffix(path, "/")
		default:
			name = unknownID
		}
		if verb == "clone" {
			name, body = name+"/clone", "{}"
		}
	}
	if strings.HasSuffix(path, "/") {
		path += name
	}
	return withQuery(path, query), body
}

func withQuery(path, query string) string {
	switch {
	case query == "":
		return path
	case strings.Contains(path, "?"):
		return path + "&" + query
	}
	return path + "?" + query
}

// nodeFilter returns the ?filter parameter that selects the node of a case.
func nodeFilter(c *aclCase) string {
	field := map[string]string{"nodes": "Node", "health.service": "Node.Node"}[c.Do]
	if field == "" || c.Node == "" {
		return ""
	}
	return "filter=" + url.QueryEscape(fmt.Sprintf("%s == %q", field, c.Node))
}

func (r *aclRunner) sessionID(name string) string { return cmp.Or(r.sessions[name], unknownID) }

// address returns the first or second address of a node that has no agent. The addresses are
// reserved for documentation, and nothing connects to them.
func address(node string, moved bool) string {
	n := map[string]int{"n1": 1, "n12": 2, "m1": 3}[strings.ToLower(node)]
	if moved {
		n += 10
	}
	return fmt.Sprint("192.0.2.", n)
}

func (s step) service() object {
	return object{"ID": s.ID, "Service": s.Service, "Port": 8000 + int(s.ID[len(s.ID)-1])}
}

func (s step) check() object {
	return object{"Node": s.Node, "CheckID": s.ID, "Name": s.ID, "Status": "passing", "ServiceID": s.ServiceID, "ServiceName": s.Service}
}

func (r *aclRunner) operation(s step) object {
	op := object{"Verb": s.Verb}
	switch s.Kind {
	case "KV":
		op["Key"], op["Value"] = s.Key, fmt.Append(nil, "v", r.serial)
		if s.Session != "" {
			op["Session"] = r.sessionID(s.Session)
		}
	case "Node":
		op["Node"] = object{"Node": s.Node, "Address": address(s.Node, s.Moved), "Datacenter": datacenter}
	case "Service":
		op["Node"], op["Service"] = s.Node, s.service()
	case "Check":
		op["Check"] = s.check()
	}
	return object{s.Kind: op}
}

func registration(c *aclCase) object {
	body := object{"Node": c.Steps[0].Node}
	for _, s := range c.Steps {
		switch {
		case c.Do == "deregister" && s.Kind != "Node":
			body[s.Kind+"ID"] = s.ID
		case c.Do == "deregister":
		case s.Kind == "Node":
			body["Address"], body["SkipNodeUpdate"] = address(s.Node, s.Moved), s.Skip
		case s.Kind == "Service":
			body["Service"] = s.service()
		default:
			body["Check"] = s.check()
		}
	}
	return body
}

// definition returns the body that creates or replaces a policy, role or token.
func (r *aclRunner) definition(kind string, c *aclCase) object {
	body := object{"Description": fmt.Sprint(c.Name, " ", r.serial)}
	add := func(field string, v any) { body[field] = append(elements(body[field]), v) }
	if kind != "token" {
		body["Name"] = c.Name
	}
	if kind == "policy" {
		body["Rules"] = ruleText(c.Rules, c.JSON)
	}
	if c.Datacenter != "" {
		add("Datacenters", c.Datacenter)
	}
	for _, name := range c.Policies {
		add("Policies", object{"Name": name})
	}
	for _, name := range c.Roles {
		add("Roles", object{"Name": name})
	}
	for _, id := range c.Identities {
		o := object{}
		if id.Datacenter != "" {
			o["Datacenters"] = []string{id.Datacenter}
		}
		switch id.Kind {
		case "service":
			add("ServiceIdentities", with(o, "ServiceName", id.Name))
		case "node":
			add("NodeIdentities", object{"NodeName": id.Name, "Datacenter": id.Datacenter})
		default:
			if id.Name != "" {
				o["TemplateVariables"] = object{"Name": id.Name}
			}
			add("TemplatedPolicies", with(o, "TemplateName", id.Kind))
		}
	}
	return body
}

// ruleText writes rules in HCL or JSON.
func ruleText(rules []rule, asJSON bool) string {
	var hcl strings.Builder
	blocks := object{}
	for _, r := range rules {
		kind := r.Kind
		if r.Prefix {
			kind += "_prefix"
		}
		if ruleLabels[r.Kind] == nil {
			blocks[kind] = r.Access
			fmt.Fprintf(&hcl, "%s = %q\n", kind, r.Access)
			continue
		}
		if blocks[kind] == nil {
			blocks[kind] = object{}
		}
		blocks[kind].(object)[r.Label] = object{"policy": r.Access}
		fmt.Fprintf(&hcl, "%s %q { policy = %q }\n", kind, r.Label, r.Access)
	}
	if asJSON {
		return encode(blocks)
	}
	return hcl.String()
}
