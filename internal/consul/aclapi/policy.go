package aclapi

import (
	"encoding/hex"
	"net/http"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/consul/aclrules"
	"holdfast.dev/holdfast/internal/store/access"
)

func policyOf(p *access.Policy) consultypes.Policy {
	w := consultypes.Policy{ID: p.ID, Name: p.Name, Description: p.Description, Version: versionOf(p), Rules: p.Source}
	if len(p.Datacenters) > 0 {
		w.Datacenters = p.Datacenters
	}
	return w
}

func (c *call) listPolicies() (any, error) {
	all, err := listed[*access.Policy](c)
	if err != nil {
		return nil, err
	}
	list := []consultypes.PolicyEntry{}
	for _, p := range all {
		list = append(list, policyOf(p).PolicyEntry)
	}
	return list, nil
}

func (c *call) getPolicyByName() (any, error) {
	if p := c.view.PolicyByName(c.name); p != nil {
		return policyOf(p), nil
	}
	return nil, missing(access.KindPolicy)
}

func (c *call) putPolicy() (any, error) {
	var r struct {
		consultypes.Policy
		tenancy
	}
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	id, err := c.targetID(access.KindPolicy, r.ID)
	if err != nil {
		return nil, err
	}
	if other := c.view.PolicyByName(r.Name); other != nil && other.ID != id {
		return nil, invalid("Invalid Policy: A Policy with Name %q already exists", r.Name)
	}
	p := &access.Policy{ID: id, Name: r.Name, Description: r.Description, Source: r.Rules, Datacenters: r.Datacenters}
	if old := access.Get[*access.Policy](c.view, id); old != nil && old.Source == p.Source {
		p.Rules = old.Rules // a policy from a snapshot may have text that Parse rejects
	} else if p.Rules, err = aclrules.Parse(p.Source); err != nil {
		return nil, invalid("Failed to parse ACL rules: %v", err)
	}
	if p, err = store(c, p, c.name != ""); err != nil {
		return nil, err
	}
	if _, omitted, _ := aclrules.ParseStored(p.Source); len(omitted) > 0 {
		c.o.Log.Warn("part of an ACL policy has no effect", "policy", p.Name, "first", omitted[0].String(), "count", len(omitted))
	}
	return policyOf(p), nil
}

func (c *call) roleOf(r *access.Role) consultypes.Role {
	return consultypes.Role{ID: r.ID, Name: r.Name, Description: r.Description, Grants: c.grantsOf(r.Policies, nil, r.Identities), Version: versionOf(r)}
}

func (c *call) listRoles() (any, error) {
	all, err := listed[*access.Role](c)
	if err != nil {
		return nil, err
	}
	list := []consultypes.Role{}
	for _, r := range all {
		if c.linksTo(access.KindPolicy, r.Policies, c.query.Get("policy")) {
			list = append(list, c.roleOf(r))
		}
	}
	return list, nil
}

func (c *call) getRole() (any, error) { return showing(c.roleOf)(c) }

func (c *call) getRoleByName() (any, error) {
	if r := c.view.RoleByName(c.name); r != nil {
		return c.roleOf(r), nil
	}
	return nil, missing(access.KindRole)
}

func (c *call) putRole() (any, error) {
	var r struct {
		consultypes.Role
		tenancy
	}
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	if r.Roles != nil {
		return nil, badRequest(`Request decode failed: json: unknown field "Roles"`)
	}
	id, err := c.targetID(access.KindRole, r.ID)
	if err != nil {
		return nil, err
	}
	if other := c.view.RoleByName(r.Name); other != nil && other.ID != id {
		return nil, invalid("Invalid Role: A Role with Name %q already exists", r.Name)
	}
	role, err := store(c, &access.Role{ID: id, Name: r.Name, Description: r.Description, Policies: linksAs[access.Link](r.Policies), Identities: identitiesOf(r.Grants)}, c.name != "")
	if err != nil {
		return nil, err
	}
	return c.roleOf(role), nil
}

// variableSchema is the JSON schema of the variables of a template that has the variable Name.
const variableSchema = `{
	"type": "object",
	"required": ["name"],
	"properties": {
		"name": {"type": "string", "minLength": 1, "maxLength": 256, "pattern": "^[a-z0-9]([a-z0-9_-]*[a-z0-9])?$"}
	}
}`

func templateOf(t access.Template) consultypes.Template {
	w := consultypes.Template{TemplateName: t.Name, Template: access.Source(t.Rules("{{.Name}}")), Description: t.Description}
	if t.HasVariable {
		w.Schema = variableSchema
	}
	return w
}

func (c *call) listTemplates() (any, error) {
	all := map[string]consultypes.Template{}
	for _, t := range access.Templates() {
		all[t.Name] = templateOf(t)
	}
	return all, nil
}

func (c *call) findTemplate() (access.Template, error) {
	t, ok := access.TemplateNamed(c.name)
	if !ok {
		return t, refuse(http.StatusNotFound, "Invalid templated policy Name: %.128q", c.name)
	}
	return t, nil
}

func (c *call) getTemplate() (any, error) {
	t, err := c.findTemplate()
	if err != nil {
		return nil, err
	}
	return templateOf(t), nil
}

func (c *call) previewTemplate() (any, error) {
	t, err := c.findTemplate()
	if err != nil {
		return nil, err
	}
	var v consultypes.TemplateVariables
	if err := c.decode(&v); err != nil {
		return nil, err
	}
	if err := checkVariable(t, v.Name); err != nil {
		return nil, badRequest("validation error for templated policy %q: %v", t.Name, err)
	}
	return syntheticPolicy(access.Identity{Kind: access.TemplatedPolicy, Template: t.Name, Name: v.Name}), nil
}

// syntheticPolicy presents an identity as a policy, whose ID is derived from its contents.
func syntheticPolicy(i access.Identity) consultypes.Policy {
	rules, source := i.Rules()
	w := policyOf(&access.Policy{Description: "synthetic policy generated from " + source, Source: access.Source(rules), Datacenters: i.Datacenters})
	w.ID = hex.EncodeToString(w.Hash[:16])
	w.Name = "synthetic-policy-" + w.ID
	return w
}
