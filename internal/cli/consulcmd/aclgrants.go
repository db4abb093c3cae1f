package consulcmd

import (
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
)

func countGrants(g consultypes.Grants) int {
	return len(g.Policies) + len(g.Roles) + len(g.ServiceIdentities) + len(g.NodeIdentities) + len(g.TemplatedPolicies)
}

func (p *page) grants(g consultypes.Grants) {
	link := func(l consultypes.Link) { p.line("%s - %s", l.ID, l.Name) }
	section(p, "Policies", listIndent, g.Policies, link)
	section(p, "Roles", listIndent, g.Roles, link)
	section(p, "Service Identities", listIndent, g.ServiceIdentities, func(s consultypes.ServiceIdentity) {
		p.line("%s (Datacenters: %s)", s.ServiceName, datacentersOrAll(s.Datacenters))
	})
	section(p, "Node Identities", listIndent, g.NodeIdentities, func(n consultypes.NodeIdentity) {
		p.line("%s (Datacenter: %s)", n.NodeName, n.Datacenter)
	})
	section(p, "Templated Policies", listIndent, g.TemplatedPolicies, func(t consultypes.TemplatedPolicy) {
		p.line("%s", t.TemplateName)
		if t.TemplateVariables.Name != "" {
			p.line(listIndent+"Name: %s", t.TemplateVariables.Name)
		}
		p.line(listIndent+"Datacenters: %s", datacentersOrAll(t.Datacenters))
	})
}

// variableFlag defines the flag for the variable of a templated policy.
func variableFlag(set *flag.FlagSet, name, separator string, v *consultypes.TemplateVariables) {
	set.Func(name, "variable of the templated policy, as `name"+separator+"VALUE`", func(text string) error {
		key, value, _ := strings.Cut(text, separator)
		switch {
		case !strings.EqualFold(key, "name") || value == "":
			return errors.New("expected name" + separator + "VALUE")
		case v.Name != "":
			return errors.New("the variable is already set")
		}
		v.Name = value
		return nil
	})
}

// grantFlags defines the flags that collect policies, roles and identities in g. prefix precedes
// the name of each flag, and verb begins its usage.
func grantFlags(set *flag.FlagSet, g *consultypes.Grants, prefix, verb string, withRoles bool) {
	define := func(name, usage string, add func(text string) error) {
		set.Func(prefix+name, verb+" "+usage+"; may be repeated", func(text string) error {
			if text == "" {
				return errors.New("the value is empty")
			}
			return add(text)
		})
	}
	links := func(noun string, list *[]consultypes.Link) {
		define(noun+"-id", "the "+noun+" with this `ID` or ID prefix", func(id string) error {
			*list = append(*list, consultypes.Link{ID: id})
			return nil
		})
		define(noun+"-name", "the "+noun+" with this `name`", func(name string) error {
			*list = append(*list, consultypes.Link{Name: name})
			return nil
		})
	}
	links("policy", &g.Policies)
	if withRoles {
		links("role", &g.Roles)
	}
	define("service-identity", "the service identity `NAME[:DC,...]`", func(text string) error {
		name, datacenters, limited := strings.Cut(text, ":")
		s := consultypes.ServiceIdentity{ServiceName: name}
		if limited {
			s.Datacenters = strings.Split(datacenters, ",")
		}
		if name == "" || strings.Contains(datacenters, ":") || slices.Contains(s.Datacenters, "") {
			return errors.New("expected NAME or NAME:DATACENTER,DATACENTER")
		}
		g.ServiceIdentities = append(g.ServiceIdentities, s)
		return nil
	})
	define("node-identity", "the node identity `NAME:DC`", func(text string) error {
		name, datacenter, _ := strings.Cut(text, ":")
		if name == "" || datacenter == "" || strings.ContainsAny(datacenter, ":,") {
			return errors.New("expected NAME:DATACENTER")
		}
		g.NodeIdentities = append(g.NodeIdentities, consultypes.NodeIdentity{NodeName: name, Datacenter: datacenter})
		return nil
	})
	templateFlag(set, g, prefix+"templated-policy", verb+" the templated policy with this `name`; see -var")
}

func templateFlag(set *flag.FlagSet, g *consultypes.Grants, name, usage string) {
	set.Func(name, usage, func(text string) error {
		if text == "" || len(g.TemplatedPolicies) > 0 {
			return errors.New("expected the name of one templated policy")
		}
		g.TemplatedPolicies = []consultypes.TemplatedPolicy{{TemplateName: text}}
		return nil
	})
}

// complete adds the variables to the templated policies in all, and expands the ID prefixes.
func (a *aclCall) complete(variables consultypes.TemplateVariables, all ...*consultypes.Grants) (err error) {
	used := false
	for _, g := range all {
		for i := range g.TemplatedPolicies {
			g.TemplatedPolicies[i].TemplateVariables, used = variables, true
		}
		for k, links := range map[aclKind][]consultypes.Link{aclPolicies: g.Policies, aclRoles: g.Roles} {
			for i, l := range links {
				if l.ID == "" {
					continue
				}
				if links[i].ID, err = a.find(k, l.ID, ""); err != nil {
					return err
				}
			}
		}
	}
	if !used && variables.Name != "" {
		return a.std.fail("-var requires a templated policy")
	}
	return nil
}

// addGrants adds more to g. A service identity replaces an identity of the same service.
func addGrants(g *consultypes.Grants, more consultypes.Grants) {
	sameLink := func(old, l consultypes.Link) bool {
		return l.ID != "" && old.ID == l.ID || l.Name != "" && strings.EqualFold(old.Name, l.Name)
	}
	g.Policies = merged(g.Policies, more.Policies, sameLink)
	g.Roles = merged(g.Roles, more.Roles, sameLink)
	g.ServiceIdentities = merged(g.ServiceIdentities, more.ServiceIdentities, func(a, b consultypes.ServiceIdentity) bool { return a.ServiceName == b.ServiceName })
	g.NodeIdentities = merged(g.NodeIdentities, more.NodeIdentities, func(a, b consultypes.NodeIdentity) bool { return a == b })
	g.TemplatedPolicies = merged(g.TemplatedPolicies, more.TemplatedPolicies, func(a, b consultypes.TemplatedPolicy) bool {
		return a.TemplateName == b.TemplateName && a.TemplateVariables == b.TemplateVariables
	})
}

// merged returns list with the items of more, each of which replaces the same item if list has it.
func merged[T any](list, more []T, same func(old, item T) bool) []T {
	for _, item := range more {
		if i := slices.IndexFunc(list, func(old T) bool { return same(old, item) }); i >= 0 {
			list[i] = item
		} else {
			list = append(list, item)
		}
	}
	return list
}

type aclRole consultypes.Role

func (o aclRole) details(p *page) {
	p.field("Description", o.Description)
	p.metadata(o.Version)
	p.grants(o.Grants)
}

func (o aclRole) describe(p *page) {
	p.width = objectWidth
	p.field("ID", o.ID)
	p.field("Name", o.Name)
	o.details(p)
	p.line("")
}

func (o aclRole) summarize(p *page) {
	p.entry(o.Name, func() {
		p.field("ID", o.ID)
		o.details(p)
	})
}

func aclRoleCreate(args []string, std streams) error {
	a := newACLCall("acl role create", std).withOutput()
	var o aclRole
	var variables consultypes.TemplateVariables
	a.StringVar(&o.Name, "name", "", "name of the role (required)")
	a.StringVar(&o.Description, "description", "", "description of the role")
	grantFlags(a.FlagSet, &o.Grants, "", "grant", false)
	variableFlag(a.FlagSet, "var", ":", &variables)
	if err := a.begin(args, "name"); err != nil {
		return err
	}
	if err := a.complete(variables, &o.Grants); err != nil {
		return err
	}
	return createACL(a, aclRoles, o)
}

const replaceTemplateUsage = "replace all templated policies with the one of this `name`"

func aclRoleUpdate(args []string, std streams) error {
	a := newACLCall("acl role update", std).withOutput().selecting(aclRoles)
	var added, replacing consultypes.Grants
	var variables consultypes.TemplateVariables
	a.String("description", "", "description of the role")
	grantFlags(a.FlagSet, &added, "", "add", false)
	templateFlag(a.FlagSet, &added, "append-templated-policy", "same as -templated-policy `name`")
	templateFlag(a.FlagSet, &replacing, "replace-templated-policy", replaceTemplateUsage)
	variableFlag(a.FlagSet, "var", ":", &variables)
	noMerge := a.Bool("no-merge", false, noMergeUsage)
	if err := a.begin(args); err != nil {
		return err
	}
	if countGrants(replacing) > 0 && len(added.TemplatedPolicies) > 0 {
		return std.fail(cannotCombine("templated policies"))
	}
	return updateACL(a, aclRoles, func(o *aclRole) error {
		if err := a.complete(variables, &added, &replacing); err != nil {
			return err
		}
		if *noMerge {
			*o = aclRole{ID: o.ID, Name: o.Name}
		}
		if countGrants(replacing) > 0 {
			o.TemplatedPolicies = replacing.TemplatedPolicies
		}
		a.override(&o.Name, "name")
		a.override(&o.Description, "description")
		addGrants(&o.Grants, added)
		return nil
	})
}

func cannotCombine(what string) string {
	return fmt.Sprintf("Cannot combine the flags that replace the %s with their -append variants", what)
}
