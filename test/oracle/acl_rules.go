package main

import (
	"slices"
	"strings"
)

// This file is the model of Consul's ACL rules. It keeps the rules as the cases wrote them, and
// reads all of a caller's rules for every decision.

// rule is one rule of a policy.
type rule struct {
	Kind   string
	Label  string `json:",omitempty"`
	Prefix bool   `json:",omitempty"`
	Access string
}

// identity is a service identity, a node identity or a templated policy.
type identity struct {
	Kind       string // service, node, or the name of a template
	Name       string `json:",omitempty"`
	Datacenter string `json:",omitempty"` // if empty, all datacenters
}

// holding is the content of a policy, role or token.
type holding struct {
	Rules      []rule     `json:",omitempty"`
	Datacenter string     `json:",omitempty"` // of a policy; if empty, all datacenters
	Policies   []string   `json:",omitempty"`
	Roles      []string   `json:",omitempty"`
	Identities []identity `json:",omitempty"`
}

// aclObject is a stored policy, role or token.
type aclObject struct {
	holding
	id, secret string
	previous   []rule // the rules before the last update
}

const (
	datacenter       = "dc1"
	otherDatacenter  = "dc2"
	globalManagement = "global-management"
	anonymous        = "anonymous"
	anonymousID      = "00000000-0000-0000-0000-000000000002"
	manager          = "manager" // the caller that has all permissions, and that no case changes
	recovery         = "recovery"
)

var (
	labeledKinds   = []string{"key", "service", "node", "session", "agent", "event"}
	unlabeledKinds = []string{"acl", "keyring", "operator"}
	strengths      = []string{"read", "list", "write", "deny"}
)

// acls is the ACL state of one cluster.
type acls struct {
	allow, listPolicy bool
	objects           map[string]map[string]*aclObject // by type (policy, role or token) and name
	deleted           map[string]*aclObject            // the last deleted token of each name
	slots             map[string]string                // secrets, by "AGENT SLOT"
}

func newACLs(allow, listPolicy bool) *acls {
	return &acls{
		allow: allow, listPolicy: listPolicy, deleted: map[string]*aclObject{}, slots: map[string]string{},
		objects: map[string]map[string]*aclObject{"policy": {}, "role": {}, "token": {anonymous: {id: anonymousID, secret: anonymous}}},
	}
}

// remove deletes an object. Links are kept by ID, so a later object of that name is not linked.
func (a *acls) remove(kind, name string) {
	if kind == "token" {
		a.deleted[name] = a.objects[kind][name]
	}
	delete(a.objects[kind], name)
	without := func(names []string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == name })
	}
	for _, objects := range a.objects {
		for _, o := range objects {
			o.Policies, o.Roles = without(o.Policies), without(o.Roles)
		}
	}
}

func everything(access string, kinds ...string) (rules []rule) {
	for _, kind := range kinds {
		rules = append(rules, rule{kind, "", slices.Contains(labeledKinds, kind), access})
	}
	return rules
}

func allPermissions() []rule {
	return everything("write", slices.Concat(labeledKinds, unlabeledKinds)...)
}

// judge decides the request of one caller.
type judge struct {
	*acls
	data  holdings
	on    func(variant) bool
	asked []variant // the variants that the prediction has depended on

	permissions
}

// permissions is the result of resolving a token.
type permissions struct {
	secret   string // after the agent's default token and the anonymous token were considered
	rules    []rule
	fallback bool // the decision if no rule matches
	known    bool // the token exists
	foreign  bool // only a role links a policy of another datacenter to the token
}

// under reports whether the prediction is for a server with the variant v.
func (j *judge) under(v variant) bool {
	if !slices.Contains(j.asked, v) {
		j.asked = append(j.asked, v)
	}
	return j.on(v)
}

// identify finds the rules of the token that a request to an agent has presented.
func (j *judge) identify(secret, agent string, local bool) {
	if secret == "" && !j.under(ignoreDefaultToken) {
		secret = j.slots[agent+" default"]
	}
	if secret == "" {
		secret = anonymous
	}
	j.secret, j.fallback, j.known = secret, j.allow, true
	switch {
	case secret == managerSecret:
		j.rules = allPermissions()
		return
	case secret == recoverySecret(agent) && local:
		j.rules, j.fallback = append(everything("read", "node"), rule{"agent", agent, false, "write"}), false
		return
	}
	for _, t := range j.objects["token"] {
		if t.secret == secret {
			j.collect(&t.holding)
			return
		}
	}
	for _, t := range j.deleted {
		if t.secret == secret && j.under(deletedTokenWorks) {
			j.collect(&t.holding)
			return
		}
	}
	if j.known = j.under(unknownIsAnonymous); j.known {
		j.collect(&j.objects["token"][anonymous].holding)
	}
}

// collect adds the rules of a token or role.
func (j *judge) collect(h *holding) {
	applies := func(dc string) bool { return dc == "" || dc == datacenter || j.under(ignoreDatacenters) }
	j.rules = append(j.rules, h.Rules...)
	for _, name := range h.Policies {
		switch p := j.objects["policy"][name]; {
		case name == globalManagement:
			j.rules = append(j.rules, allPermissions()...)
		case p == nil || !applies(p.Datacenter):
		case p.previous != nil && j.under(stalePolicy):
			j.rules = append(j.rules, p.previous...)
		default:
			j.rules = append(j.rules, p.Rules...)
		}
	}
	for _, name := range h.Roles {
		if r := j.objects["role"][name]; r != nil && !j.under(ignoreRoles) {
			j.collect(&r.holding)
			j.foreign = j.foreign || slices.ContainsFunc(r.Policies, func(name string) bool {
				p := j.objects["policy"][name]
				return p != nil && !applies(p.Datacenter) && !slices.Contains(h.Policies, name)
			})
		}
	}
	for _, id := range h.Identities {
		if applies(id.Datacenter) {
			j.rules = append(j.rules, j.granted(id)...)
		}
	}
}

// granted returns the rules that an identity stands for.
func (j *judge) granted(id identity) []rule {
	switch id.Kind {
	case "service", "builtin/service":
		wide := j.under(identityIsPrefix)
		return append(everything("read", "service", "node"), rule{"service", id.Name, wide, "write"}, rule{"service", id.Name + "-sidecar-proxy", false, "write"})
	case "node", "builtin/node":
		return append(everything("read", "service"), rule{"node", id.Name, false, "write"})
	case "builtin/dns":
		return everything("read", "service", "node")
	}
	return nil
}

// deciding returns the rule that decides about a name. It skips exact rules unless exact is set.
func (j *judge) deciding(kind, name string, exact bool) (best rule, found bool) {
	rank := func(r rule) int {
		precision, strength := len(r.Label), slices.Index(strengths, r.Access)
		switch {
		case !r.Prefix && !j.under(prefixBeatsExact):
			precision = 1000
		case !r.Prefix:
			precision = -1
		case j.under(shortestPrefixWins):
			precision = 100 - precision
		}
		if r.Access == "deny" && j.under(writeBeatsDeny) {
			strength = -1
		}
		return 10*precision + strength
	}
	for _, r := range j.rules {
		matches := r.Kind == kind && (r.Prefix && strings.HasPrefix(name, r.Label) || !r.Prefix && exact && r.Label == name)
		if matches && (!found || rank(r) > rank(best)) {
			best, found = r, true
		}
	}
	return best, found
}

// may reports whether the caller has the access (read, list or write) to a name.
func (j *judge) may(kind, access, name string) bool {
	r, found := j.deciding(kind, name, true)
	if !found {
		return j.fallback && (kind != "acl" || j.under(allowGrantsACL))
	}
	if kind == "service" && access == "write" && j.isSubject() && j.withheldInAnotherCase(name, r) {
		return false
	}
	if access == "list" && j.under(readGrantsList) {
		access = "read"
	}
	return r.grants(access)
}

func (r rule) grants(access string) bool {
	return r.Access != "deny" && slices.Index(strengths, r.Access) >= slices.Index(strengths, access)
}

func (j *judge) reads(kind, name string) bool  { return j.may(kind, "read", name) }
func (j *judge) writes(kind, name string) bool { return j.may(kind, "write", name) }

// mayTree reports whether the caller has the access to every possible key with a prefix.
func (j *judge) mayTree(access, prefix string) bool {
	if r, found := j.deciding("key", prefix, false); found && !r.grants(access) || !found && !j.fallback {
		return false
	}
	for _, r := range j.rules {
		if r.Kind != "key" || !strings.HasPrefix(r.Label, prefix) {
			continue
		}
		if merged, _ := j.deciding("key", r.Label, !r.Prefix); !merged.grants(access) && !j.under(treeIgnoresRulesBelow) {
			return false
		}
	}
	return true
}
