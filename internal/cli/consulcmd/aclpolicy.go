package consulcmd

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/store/access"
)

type aclPolicy consultypes.Policy

func (o aclPolicy) details(p *page) {
	p.field("Description", o.Description)
	p.field("Datacenters", strings.Join(o.Datacenters, ", "))
	p.metadata(o.Version)
}

func (o aclPolicy) describe(p *page) {
	p.width = objectWidth
	p.field("ID", o.ID)
	p.field("Name", o.Name)
	o.details(p)
	p.line("Rules:")
	p.block(o.Rules)
}

func (o aclPolicy) summarize(p *page) {
	p.entry(o.Name, func() {
		p.field("ID", o.ID)
		o.details(p)
	})
}

// policyFlags defines the flags that describe a policy, and returns the function that applies them.
func policyFlags(a *aclCall) func(*aclPolicy) error {
	var datacenters []string
	a.String("description", "", "description of the policy")
	rules := a.String("rules", "", "the rules in HCL or JSON, @FILE, or - for standard input")
	listFlag(a.FlagSet, &datacenters, "valid-datacenter", "`datacenter` in which the policy applies")
	return func(o *aclPolicy) (err error) {
		a.override(&o.Name, "name")
		a.override(&o.Description, "description")
		if datacenters != nil {
			o.Datacenters = datacenters
		}
		if a.given("rules") {
			if o.Rules, err = a.textArg(*rules); err != nil {
				return a.fail("Error loading rules", err)
			}
		}
		return nil
	}
}

func aclPolicyCreate(args []string, std streams) error {
	a := newACLCall("acl policy create", std).withOutput()
	a.String("name", "", "name of the policy (required)")
	apply := policyFlags(a)
	if err := a.begin(args, "name"); err != nil {
		return err
	}
	var o aclPolicy
	if err := apply(&o); err != nil {
		return err
	}
	return createACL(a, aclPolicies, o)
}

const noMergeUsage = "reset the fields that no flag sets, instead of keeping them"

func aclPolicyUpdate(args []string, std streams) error {
	a := newACLCall("acl policy update", std).withOutput().selecting(aclPolicies)
	apply, noMerge := policyFlags(a), a.Bool("no-merge", false, noMergeUsage)
	if err := a.begin(args); err != nil {
		return err
	}
	return updateACL(a, aclPolicies, func(o *aclPolicy) error {
		if *noMerge {
			*o = aclPolicy{ID: o.ID, Name: o.Name}
		}
		return apply(o)
	})
}

type aclTemplate consultypes.Template

func (o aclTemplate) describe(p *page) {
	p.width = len("Input variables: ")
	p.field("Name", o.TemplateName)
	p.field("Description", o.Description)
	hasVariable := o.Schema != ""
	if t, ok := access.TemplateNamed(o.TemplateName); ok {
		hasVariable = t.HasVariable
	}
	if hasVariable {
		p.line("Input variables:\n\tName: String - Required")
		p.line("Example usage:\n\tconsul acl token create -templated-policy %s -var name:NAME", o.TemplateName)
	} else {
		p.line("Input variables: None")
		p.line("Example usage:\n\tconsul acl token create -templated-policy %s", o.TemplateName)
	}
	if p.meta {
		if o.Schema != "" {
			p.line("Schema:")
			p.block(o.Schema)
		}
		p.line("Raw Template:")
		p.block(o.Template)
	}
}

// templatePath returns the path of an endpoint for a templated policy, whose name has a slash.
func templatePath(endpoint, name string) string {
	return "templated-policy/" + endpoint + "/" + strings.ReplaceAll(url.PathEscape(name), "%2F", "/")
}

func aclTemplateList(args []string, std streams) error {
	a := newACLCall("acl templated-policy list", std).withFormat()
	if err := a.begin(args); err != nil {
		return err
	}
	data, err := a.send(http.MethodGet, "templated-policies", nil, nil)
	if err != nil {
		return a.fail("Failed to retrieve the templated policies list", err)
	}
	return printACL(a, data, func(all map[string]aclTemplate, p *page) {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			p.line("%s", name)
		}
	})
}

func aclTemplateRead(args []string, std streams) error {
	a := newACLCall("acl templated-policy read", std).withFormat()
	a.BoolVar(&a.meta, "meta", false, "also show the schema and the template")
	name := a.String("name", "", "name of the templated policy (required)")
	if err := a.begin(args, "name"); err != nil {
		return err
	}
	data, err := a.send(http.MethodGet, templatePath("name", *name), nil, nil)
	if consulclient.StatusOf(err) == http.StatusNotFound {
		return std.fail("Templated policy not found with name " + printableLines(*name))
	}
	if err != nil {
		return a.fail("Error reading the templated policy", err)
	}
	return printACL(a, data, aclTemplate.describe)
}

func aclTemplatePreview(args []string, std streams) error {
	a := newACLCall("acl templated-policy preview", std).withFormat()
	name := a.String("name", "", "name of the templated policy (required)")
	var variables consultypes.TemplateVariables
	variableFlag(a.FlagSet, "var", ":", &variables)
	if err := a.begin(args, "name"); err != nil {
		return err
	}
	data, err := a.send(http.MethodPost, templatePath("preview", *name), nil, variables)
	if err != nil {
		return a.fail("Failed to generate the templated policy preview", err)
	}
	return printACL(a, data, aclPolicy.describe)
}
