package consulfile

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/aclrules"
	"holdfast.dev/holdfast/internal/store/access"
)

// ErrACLs is returned for a snapshot with an ACL object that Holdfast cannot apply as Consul does.
var ErrACLs = fault.New(fault.Invalid, "the ACLs in the snapshot cannot be restored; nothing was changed")

// legacyTokens describes the tokens from before Consul 1.4, which contain their own rules.
const legacyTokens = "legacy ACL tokens"

func isACLTable(table byte) bool {
	return slices.Contains([]byte{tableTokens, tablePolicies, tableRoles, tableBindingRules, tableAuthMethods}, table)
}

// acl converts a record from an ACL table.
func (c *collector) acl(table byte, f fields) error {
	var o access.Object
	switch table {
	case tableTokens:
		t := &access.Token{
			AccessorID: f.text("AccessorID"), SecretID: f.text("SecretID"), Description: f.text("Description"), Local: f.flag("Local"), AuthMethod: f.text("AuthMethod"),
			Policies: f.links("Policies"), Roles: f.links("Roles"), Identities: c.identities(f),
			Created: f.time("CreateTime"), Expires: f.time("ExpirationTime"), LastUsed: f.time("LastUsedTime"),
		}
		// Consul uses the rules or the type of a token only if the token links to nothing.
		if t.AccessorID == "" || len(t.Policies)+len(t.Roles)+len(t.Identities) == 0 && f.text("Rules")+f.text("Type") != "" {
			c.skip(legacyTokens)
			return nil
		}
		o = t
	case tablePolicies:
		o = &access.Policy{ID: f.text("ID"), Name: f.text("Name"), Description: f.text("Description"), Source: f.text("Rules"), Datacenters: f.texts("Datacenters")}
	case tableRoles:
		o = &access.Role{ID: f.text("ID"), Name: f.text("Name"), Description: f.text("Description"), Policies: f.links("Policies"), Identities: c.identities(f)}
	case tableBindingRules:
		vars, _ := f.part("BindVars")
		o = &access.BindingRule{
			ID: f.text("ID"), Description: f.text("Description"), AuthMethod: f.text("AuthMethod"), Selector: f.text("Selector"),
			BindType: f.text("BindType"), BindName: f.text("BindName"), BindVarName: vars.text("Name"),
		}
	default:
		m := &access.AuthMethod{
			Name: f.text("Name"), Type: f.text("Type"), DisplayName: f.text("DisplayName"), Description: f.text("Description"),
			MaxTokenTTL: f.number("MaxTokenTTL"), TokenLocality: f.text("TokenLocality"),
		}
		if config, ok := f.part("Config"); ok {
			text, err := json.Marshal(withStrings(config.of))
			m.Config, *f.bad = string(text), *f.bad || err != nil
		}
		o = m
	}
	if c.left -= int64(len(access.AppendChange(nil, importOf(o)))); c.left < 0 {
		return ErrLarge
	}
	c.acls = append(c.acls, o)
	return nil
}

func importOf(o access.Object) *access.Change {
	return &access.Change{Ops: []access.Op{{Verb: access.Import, Object: o}}}
}

func (c *collector) identities(f fields) (all []access.Identity) {
	for _, p := range f.parts("ServiceIdentities") {
		all = append(all, access.Identity{Kind: access.ServiceIdentity, Name: p.text("ServiceName"), Datacenters: p.texts("Datacenters")})
	}
	for _, p := range f.parts("NodeIdentities") {
		all = append(all, access.Identity{Kind: access.NodeIdentity, Name: p.text("NodeName"), Datacenters: []string{p.text("Datacenter")}})
	}
	for _, p := range f.parts("TemplatedPolicies") {
		t, known := access.TemplateNamed(p.text("TemplateName"))
		if !known {
			c.skip("links to unknown templated policies")
			continue
		}
		i := access.Identity{Kind: access.TemplatedPolicy, Template: t.Name, Datacenters: p.texts("Datacenters")}
		if vars, _ := p.part("TemplateVariables"); t.HasVariable {
			i.Name = vars.text("Name")
		}
		all = append(all, i)
	}
	return all
}

func (f fields) links(name string) (all []access.Link) {
	for _, p := range f.parts(name) {
		all = append(all, access.Link{ID: p.text("ID")})
	}
	return all
}

// time returns a time in Unix milliseconds. Only a missing time or the zero time yields 0, so that
// no expiration time can turn into "never".
func (f fields) time(name string) int64 {
	var t time.Time
	if data := f.bytes(name); len(data) > 0 && t.UnmarshalBinary(data) != nil {
		*f.bad = true
	}
	if t.IsZero() {
		return 0
	}
	return max(t.UnixMilli(), 1)
}

// withStrings replaces the byte slices in a decoded value by strings, for package json.
func withStrings(v any) any {
	switch v := v.(type) {
	case []byte:
		return string(v)
	case []any:
		for i := range v {
			v[i] = withStrings(v[i])
		}
	case map[string]any:
		for name := range v {
			v[name] = withStrings(v[name])
		}
	}
	return v
}

// ACLChange returns the change that replaces a cluster's ACL objects with those of s, or nil if s
// has only the built-in objects. The warnings describe objects that will not work as their authors
// intended.
func (s *Snapshot) ACLChange(datacenter string) (_ *access.Change, warnings []string, _ error) {
	if !slices.ContainsFunc(s.ACLs, userDefined) {
		return nil, nil, nil
	}
	// The built-in policies come first, because another policy may have their original name.
	builtin, others := []access.Op{{Verb: access.Clear}}, []access.Op(nil)
	var ignoring, methods []string
	for _, o := range s.ACLs {
		switch v := o.(type) {
		case *access.Policy:
			if access.IsBuiltin(v) { // Import keeps Holdfast's own rules
				break
			}
			p, ignores, err := withRules(v)
			if err != nil {
				return nil, nil, ErrACLs.WithHint("policy %.128q: %v; correct the policy in the original cluster, and save a new snapshot", v.Name, err)
			}
			if o = p; ignores {
				ignoring = append(ignoring, p.Name)
			}
		case *access.AuthMethod:
			if v.Type != "jwt" {
				methods = append(methods, v.Name)
			}
		}
		one := importOf(o)
		if f := one.Validate(); f != nil {
			return nil, nil, ErrACLs.WithHint("%s %.128q: %s", o.Kind(), o.Key(), f.Hint)
		}
		if access.IsBuiltin(o) {
			builtin = append(builtin, one.Ops...)
		} else {
			others = append(others, one.Ops...)
		}
	}
	if len(ignoring) > 0 {
		warnings = append(warnings, "policies with restrictions that are misspelled or overridden, and have no effect, as in Consul: "+examples(ignoring))
	}
	if len(methods) > 0 {
		warnings = append(warnings, "auth methods that were restored but cannot log in, because only the type jwt is supported: "+examples(methods))
	}
	return &access.Change{Datacenter: datacenter, Ops: append(builtin, others...)}, warnings, nil
}

// withRules returns a copy of p with parsed rules, and reports whether p contains a restriction
// that Consul ignores. It fails for a restriction that Consul Enterprise would apply.
func withRules(p *access.Policy) (_ *access.Policy, ignores bool, _ error) {
	rules, omitted, err := aclrules.ParseStored(p.Source)
	if err != nil {
		return nil, false, err
	}
	for _, o := range omitted {
		if o.Restricts && strings.HasSuffix(o.Reason, "Consul Enterprise") {
			return nil, false, fmt.Errorf("%s", o)
		}
		ignores = ignores || o.Restricts
	}
	parsed := *p
	parsed.Rules = rules
	return &parsed, ignores, nil
}

// examples returns the number of names, and the first few of them.
func examples(names []string) string {
	const limit = 5
	shown := names
	if len(names) > limit {
		shown = append(names[:limit:limit], "…")
	}
	return fmt.Sprintf("%d (%s)", len(names), strings.Join(shown, ", "))
}
