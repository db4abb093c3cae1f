package access

import (
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/security/policy"
)

// The IDs and the secret of Consul's built-in objects.
const (
	ManagementPolicyID = "00000000-0000-0000-0000-000000000001"
	ReadOnlyPolicyID   = "00000000-0000-0000-0000-000000000002"
	AnonymousID        = "00000000-0000-0000-0000-000000000002"
	AnonymousSecret    = "anonymous"
)

// builtins returns the objects that exist before the first change. They have no rows until they are
// modified.
func builtins() []Object {
	first := Indexes{CreateIndex: 1, ModifyIndex: 1}
	global := func(id, name, description string, level policy.Access) *Policy {
		p := &Policy{ID: id, Name: name, Description: description, Indexes: first}
		for _, space := range policy.ConsulSpaces() {
			p.Rules = append(p.Rules, policy.Rule{Space: space, Prefix: space.HasNames(), Access: level})
		}
		p.Source = Source(p.Rules)
		return p
	}
	return []Object{
		&settings{Indexes: first},
		global(ManagementPolicyID, "global-management", "A built-in policy that grants read and write access to all Consul features", policy.AllowWrite),
		global(ReadOnlyPolicyID, "builtin/global-read-only", "A built-in policy that grants read-only access to all Consul features", policy.AllowRead),
		&Token{AccessorID: AnonymousID, SecretID: AnonymousSecret, Description: "Anonymous Token", Indexes: first},
	}
}

// IsBuiltin reports whether o is a built-in policy or the anonymous token.
func IsBuiltin(o Object) bool {
	switch o.Kind() {
	case KindPolicy:
		return o.Key() == ManagementPolicyID || o.Key() == ReadOnlyPolicyID
	case KindToken:
		return o.Key() == AnonymousID
	}
	return false
}

// Source returns rules in the syntax of Consul's ACL rules, one per line.
func Source(rules []policy.Rule) string {
	var b strings.Builder
	for _, r := range rules {
		b.WriteString(r.String() + "\n")
	}
	return b.String()
}

// Template is a built-in templated policy. Apply depends on the rules, so changing a template
// requires a feature level.
type Template struct {
	ID, Name, Description string
	HasVariable           bool // the template needs the variable Name

	rules func(name string) []policy.Rule
}

// Rules returns the rules of t for the given value of its variable.
func (t Template) Rules(name string) []policy.Rule { return t.rules(name) }

func exact(space policy.Space, name string, level policy.Access) policy.Rule {
	return policy.Rule{Space: space, Name: name, Access: level}
}

func every(space policy.Space, level policy.Access) policy.Rule {
	return policy.Rule{Space: space, Prefix: space.HasNames(), Access: level}
}

// ServiceRules returns the rules of a service identity.
func ServiceRules(name string) []policy.Rule {
	return []policy.Rule{
		exact(policy.Service, name, policy.AllowWrite), exact(policy.Service, name+"-sidecar-proxy", policy.AllowWrite),
		every(policy.Service, policy.AllowRead), every(policy.Node, policy.AllowRead),
	}
}

// NodeRules returns the rules of a node identity.
func NodeRules(name string) []policy.Rule {
	return []policy.Rule{exact(policy.Node, name, policy.AllowWrite), every(policy.Service, policy.AllowRead)}
}

// Templates returns the built-in templated policies.
func Templates() []Template {
	const read, write, id = policy.AllowRead, policy.AllowWrite, "00000000-0000-0000-0000-00000000000"
	fixed := func(rules ...policy.Rule) func(string) []policy.Rule {
		return func(string) []policy.Rule { return slices.Clone(rules) }
	}
	return []Template{
		{id + "3", "builtin/service", "Lets a service register itself and discover all services and nodes.", true, ServiceRules},
		{id + "4", "builtin/node", "Lets an agent register its node and read all services.", true, NodeRules},
		{id + "5", "builtin/dns", "Lets an agent answer DNS queries for all nodes and services.", false,
			fixed(every(policy.Node, read), every(policy.Service, read), every(policy.Query, read))},
		{id + "6", "builtin/nomad-server", "Lets a Nomad server register services and manage ACL tokens.", false,
			fixed(every(policy.ACL, write), every(policy.Agent, read), every(policy.Node, read), every(policy.Service, write))},
		{id + "7", "builtin/api-gateway", "Lets an API gateway register itself and discover all services and nodes.", true,
			func(name string) []policy.Rule {
				return []policy.Rule{every(policy.Mesh, read), every(policy.Node, read), every(policy.Service, read), exact(policy.Service, name, write)}
			}},
		{id + "8", "builtin/nomad-client", "Lets a Nomad client register services and read KV entries.", false,
			fixed(every(policy.Agent, read), every(policy.Node, read), every(policy.Service, write), every(policy.Key, read))},
	}
}

// TemplateNamed returns the templated policy with the given name.
func TemplateNamed(name string) (Template, bool) {
	all := Templates()
	if i := slices.IndexFunc(all, func(t Template) bool { return t.Name == name }); i >= 0 {
		return all[i], true
	}
	return Template{}, false
}

// Rules returns the rules that i grants, and a description of i.
func (i Identity) Rules() (rules []policy.Rule, source string) {
	switch i.Kind {
	case ServiceIdentity:
		return ServiceRules(i.Name), "service identity " + i.Name
	case NodeIdentity:
		return NodeRules(i.Name), "node identity " + i.Name
	}
	if t, ok := TemplateNamed(i.Template); ok {
		return t.Rules(i.Name), strings.TrimSpace("templated policy " + t.Name + " " + i.Name)
	}
	return nil, ""
}
