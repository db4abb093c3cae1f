package consulcmd

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/store/access"
)

type aclToken consultypes.Token

func (o aclToken) header(p *page) {
	p.width = tokenWidth
	p.field("AccessorID", o.AccessorID)
	p.optional("SecretID", o.SecretID)
	p.field("Description", o.Description)
	p.field("Local", strconv.FormatBool(o.Local))
	p.optional("Auth Method", o.AuthMethod)
	p.field("Create Time", o.CreateTime.String())
	if !o.ExpirationTime.IsZero() {
		p.field("Expiration Time", o.ExpirationTime.String())
	}
	if !o.LastUsedTime.IsZero() {
		p.field("Last Used Time", o.LastUsedTime.String())
	}
	p.metadata(o.Version)
}

func (o aclToken) describe(p *page) {
	o.header(p)
	p.grants(o.Grants)
	p.line("")
}

func (o aclToken) summarize(p *page) { o.describe(p) }

type expandedToken consultypes.ExpandedToken

func (o expandedToken) explain(p *page) {
	aclToken(o.Token).header(p)
	p.width = 0
	o.explainGrants(p, o.Grants)
	p.line("=== End of Authorizer Layer 0: Token ===")
	p.line("=== Start of Authorizer Layer 2: Agent Configuration Defaults (Inherited) ===")
	p.field("Resolved By Agent", strconv.Quote(o.ResolvedByAgent))
	p.line("")
	p.field("Default Policy", o.AgentACLDefaultPolicy)
	p.line("\tDescription: Applies if no rule of the token matches a request.\n")
	p.field("Down Policy", o.AgentACLDownPolicy)
	p.line("\tDescription: Applies if the agent cannot reach a server to resolve the token.\n")
}

// explainGrants writes the rules of everything in g.
func (o expandedToken) explainGrants(p *page, g consultypes.Grants) {
	rules := func(source string) {
		p.line("\tRules:")
		p.nested("\t\t", func() { p.block(strings.TrimSpace(source)) })
		p.line("")
	}
	identity := func(i access.Identity) {
		granted, _ := i.Rules()
		rules(access.Source(granted))
	}
	section(p, "Policies", "\t", g.Policies, func(l consultypes.Link) {
		p.line("Policy Name: %s\n"+p.indent+"\tID: %s", l.Name, l.ID)
		if i := slices.IndexFunc(o.ExpandedPolicies, func(e consultypes.Policy) bool { return e.ID == l.ID }); i >= 0 {
			p.line("\tDescription: %s", o.ExpandedPolicies[i].Description)
			rules(o.ExpandedPolicies[i].Rules)
		}
	})
	section(p, "Service Identities", "\t", g.ServiceIdentities, func(s consultypes.ServiceIdentity) {
		p.line("Name: %s (Datacenters: %s)", s.ServiceName, datacentersOrAll(s.Datacenters))
		identity(access.Identity{Kind: access.ServiceIdentity, Name: s.ServiceName})
	})
	section(p, "Node Identities", "\t", g.NodeIdentities, func(n consultypes.NodeIdentity) {
		p.line("Name: %s (Datacenter: %s)", n.NodeName, n.Datacenter)
		identity(access.Identity{Kind: access.NodeIdentity, Name: n.NodeName})
	})
	section(p, "Templated Policies", "\t", g.TemplatedPolicies, func(t consultypes.TemplatedPolicy) {
		p.line("%s", t.TemplateName)
		p.nested("\t", func() {
			p.optional("Name", t.TemplateVariables.Name)
			p.field("Datacenters", datacentersOrAll(t.Datacenters))
		})
		identity(access.Identity{Kind: access.TemplatedPolicy, Template: t.TemplateName, Name: t.TemplateVariables.Name})
	})
	section(p, "Roles", "\t", g.Roles, func(l consultypes.Link) {
		p.line("Role Name: %s\n"+p.indent+"\tID: %s", l.Name, l.ID)
		if i := slices.IndexFunc(o.ExpandedRoles, func(e consultypes.Role) bool { return e.ID == l.ID }); i >= 0 {
			role := o.ExpandedRoles[i]
			role.Roles = nil // a role cannot contain roles
			p.line("\tDescription: %s", role.Description)
			p.nested("\t", func() { o.explainGrants(p, role.Grants) })
		}
	})
}

func aclTokenCreate(args []string, std streams) error {
	a := newACLCall("acl token create", std).withOutput()
	var o aclToken
	var variables consultypes.TemplateVariables
	a.StringVar(&o.AccessorID, "accessor", "", "accessor ID of the token, a `UUID` (default: random)")
	a.StringVar(&o.SecretID, "secret", "", "secret of the token, a `UUID` (default: random)")
	a.StringVar(&o.Description, "description", "", "description of the token")
	a.BoolVar(&o.Local, "local", false, "mark the token as local to this datacenter")
	a.Func("expires-ttl", "`duration` after which the token expires (default: never)", func(text string) error {
		ttl, err := userfile.ParseDuration(text)
		o.ExpirationTTL = consultypes.TTL(ttl)
		return err
	})
	grantFlags(a.FlagSet, &o.Grants, "", "grant", true)
	variableFlag(a.FlagSet, "var", ":", &variables)
	if err := a.begin(args); err != nil {
		return err
	}
	if countGrants(o.Grants) == 0 {
		return std.fail("Cannot create a token without specifying -policy-name, -policy-id, -role-name, -role-id, -service-identity, -node-identity, or -templated-policy at least once")
	}
	if err := a.complete(variables, &o.Grants); err != nil {
		return err
	}
	return createACL(a, aclTokens, o)
}

func aclTokenClone(args []string, std streams) error {
	a := newACLCall("acl token clone", std).withOutput().selecting(aclTokens)
	description := a.String("description", "", "description of the new token (default: the original's)")
	if err := a.begin(args); err != nil {
		return err
	}
	id, err := a.selected(aclTokens)
	if err != nil {
		return err
	}
	data, err := a.send(http.MethodPut, aclTokens.path(id)+"/clone", nil, struct{ Description string }{*description})
	if err != nil {
		return a.fail("Error cloning token", err)
	}
	return a.printNewToken(data)
}

func aclTokenRead(args []string, std streams) error {
	a := newACLCall("acl token read", std).withOutput().selecting(aclTokens)
	self := a.Bool("self", false, "show the token that this command uses")
	expanded := a.Bool("expanded", false, "also show the rules of the token's policies, roles and identities")
	if err := a.begin(args); err != nil {
		return err
	}
	if *self && a.id != "" {
		return std.fail("Cannot combine -self with -accessor-id")
	}
	if *self {
		data, err := a.send(http.MethodGet, "token/self", nil, nil)
		if err != nil {
			return a.fail("Error reading token", err)
		}
		if !*expanded {
			return printACL(a, data, aclToken.describe)
		}
		own, err := consulclient.Decode[aclToken](data)
		if err != nil {
			return err
		}
		a.id = own.AccessorID // only the endpoint for an accessor ID expands a token
	}
	query, describe := url.Values{}, func(o expandedToken, p *page) { aclToken(o.Token).describe(p) }
	if *expanded {
		query, describe = url.Values{"expanded": {"true"}}, expandedToken.explain
	}
	data, err := a.fetch(aclTokens, query)
	if err != nil {
		return err
	}
	return printACL(a, data, describe)
}

func aclTokenUpdate(args []string, std streams) error {
	a := newACLCall("acl token update", std).withOutput().selecting(aclTokens)
	var replacing, added consultypes.Grants
	var variables consultypes.TemplateVariables
	a.String("description", "", "description of the token")
	grantFlags(a.FlagSet, &replacing, "", "set", true)
	grantFlags(a.FlagSet, &added, "append-", "add", true)
	templateFlag(a.FlagSet, &replacing, "replace-templated-policy", replaceTemplateUsage)
	variableFlag(a.FlagSet, "var", ":", &variables)
	merge := func(what, instead string) *bool {
		return a.Bool("merge-"+what, false, "deprecated: use -append-"+instead)
	}
	policies, roles := merge("policies", "policy-name"), merge("roles", "role-name")
	services, nodes := merge("service-identities", "service-identity"), merge("node-identities", "node-identity")
	noMerge := a.Bool("no-merge", false, "remove the policies, roles and identities that no flag names")
	if err := a.begin(args); err != nil {
		return err
	}
	return updateACL(a, aclTokens, func(o *aclToken) error {
		if err := a.complete(variables, &replacing, &added); err != nil {
			return err
		}
		if *noMerge {
			o.Grants = consultypes.Grants{}
		}
		if conflict := cmp.Or(
			makeRoom("policies", &o.Policies, replacing.Policies, added.Policies, *policies),
			makeRoom("roles", &o.Roles, replacing.Roles, added.Roles, *roles),
			makeRoom("service identities", &o.ServiceIdentities, replacing.ServiceIdentities, added.ServiceIdentities, *services),
			makeRoom("node identities", &o.NodeIdentities, replacing.NodeIdentities, added.NodeIdentities, *nodes),
			makeRoom("templated policies", &o.TemplatedPolicies, replacing.TemplatedPolicies, added.TemplatedPolicies, false),
		); conflict != "" {
			return std.fail(conflict)
		}
		addGrants(&o.Grants, replacing)
		addGrants(&o.Grants, added)
		a.override(&o.Description, "description")
		o.LastUsedTime = time.Time{} // Consul does not know this field
		return nil
	})
}

// makeRoom empties a list that the flags replace. It returns an error message if the flags also
// append to the list.
func makeRoom[T any](what string, list *[]T, replacing, added []T, merge bool) (conflict string) {
	switch {
	case len(replacing) == 0 || merge:
	case len(added) > 0:
		return cannotCombine(what)
	default:
		*list = nil
	}
	return ""
}
