package aclapi

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/consul/selector"
	"holdfast.dev/holdfast/internal/store/access"
)

// The values of BindType.
const (
	bindService  = "service"
	bindNode     = "node"
	bindRole     = "role"
	bindPolicy   = "policy"
	bindTemplate = "templated-policy"
)

func bindingRuleOf(r *access.BindingRule) consultypes.BindingRule {
	return consultypes.BindingRule{
		ID: r.ID, Description: r.Description, AuthMethod: r.AuthMethod, Selector: r.Selector, BindType: r.BindType, BindName: r.BindName,
		BindVars: consultypes.TemplateVariables{Name: r.BindVarName}, Indexes: consultypes.Indexes(r.Indexes),
	}
}

func (c *call) listBindingRules() (any, error) {
	list, method := []consultypes.BindingRule{}, c.query.Get("authmethod")
	for _, r := range access.All[*access.BindingRule](c.view) {
		if method == "" || r.AuthMethod == method {
			list = append(list, bindingRuleOf(r))
		}
	}
	return list, nil
}

func (c *call) putBindingRule() (any, error) {
	var r struct {
		consultypes.BindingRule
		tenancy
	}
	if err := c.decode(&r); err != nil {
		return nil, err
	}
	id, err := c.targetID(access.KindBindingRule, r.ID)
	if err != nil {
		return nil, err
	}
	if c.name != "" {
		old, err := find[*access.BindingRule](c)
		if err != nil {
			return nil, err
		}
		if r.AuthMethod = cmp.Or(r.AuthMethod, old.AuthMethod); r.AuthMethod != old.AuthMethod {
			return nil, invalid("Invalid Binding Rule: the AuthMethod field is immutable")
		}
	}
	rule := &access.BindingRule{
		ID: id, Description: r.Description, AuthMethod: r.AuthMethod, Selector: r.Selector,
		BindType: r.BindType, BindName: r.BindName, BindVarName: r.BindVars.Name,
	}
	if err := c.checkBindingRule(rule); err != nil {
		return nil, invalid("Invalid Binding Rule: %v", err)
	}
	if rule, err = store(c, rule, c.name != ""); err != nil {
		return nil, err
	}
	return bindingRuleOf(rule), nil
}

// checkBindingRule evaluates r with a sample value for each claim that its auth method maps.
func (c *call) checkBindingRule(r *access.BindingRule) error {
	stored := access.Get[*access.AuthMethod](c.view, r.AuthMethod)
	if stored == nil {
		return fmt.Errorf("cannot find auth method with name %.128q", r.AuthMethod)
	}
	m, err := c.parsed(stored)
	if err != nil {
		return err
	}
	sample := mappedClaims{Values: map[string]string{}}
	for _, name := range m.values {
		sample.Values[name] = "sample"
	}
	if _, err := c.compileSelector(m, r.Selector); err != nil {
		return fmt.Errorf("the Selector is invalid: %w", err)
	}
	_, err = m.bind(r, sample)
	return err
}

// claimSelector is a compiled selector. A nil claimSelector matches all logins.
type claimSelector struct {
	mu sync.Mutex // leaf lock; an evaluation modifies the evaluator
	by *selector.Evaluator
}

// compileSelector compiles the selector of a binding rule of m. A claim that m does not map is an
// error, because a negated comparison with that claim would match all logins.
func (s *Service) compileSelector(m *jwtMethod, expression string) (*claimSelector, error) {
	if expression == "" {
		return nil, nil
	}
	compiled, err := s.selectors.get(expression, func(expression string) (*claimSelector, error) {
		by, err := selector.Compile(expression, mappedClaims{})
		return &claimSelector{by: by}, err
	})
	if err != nil {
		return nil, err
	}
	for _, path := range compiled.by.Paths {
		field, mappings := "ClaimMappings", m.values
		if path[0] == "list" {
			field, mappings = "ListClaimMappings", m.lists
		}
		if len(path) > 1 && !mapsTo(mappings, path[1]) {
			return nil, fmt.Errorf("%s.%s is not in the auth method's %s", path[0], path[1], field)
		}
	}
	return compiled, nil
}

func mapsTo(mappings map[string]string, name string) bool {
	return slices.Contains(slices.Collect(maps.Values(mappings)), name)
}

func (s *claimSelector) matches(claims mappedClaims) (bool, error) {
	if s == nil {
		return true, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.by.Evaluate(claims)
}

// binding is a binding rule whose claims have been substituted.
type binding struct {
	bindType, name, variable string
}

// bind substitutes claims into r, and validates the result.
func (m *jwtMethod) bind(r *access.BindingRule, claims mappedClaims) (b binding, err error) {
	b.bindType = r.BindType
	if b.name, err = m.interpolate(r.BindName, claims); err != nil {
		return b, fmt.Errorf("invalid BindName: %w", err)
	}
	if b.variable, err = m.interpolate(r.BindVarName, claims); err != nil {
		return b, fmt.Errorf("invalid BindVars: %w", err)
	}
	switch {
	case !slices.Contains([]string{bindService, bindNode, bindRole, bindPolicy, bindTemplate}, r.BindType):
		return b, fmt.Errorf("unknown BindType %.32q; use service, node, role, policy or templated-policy", r.BindType)
	case r.BindName == "":
		return b, errors.New("no BindName is set")
	case r.BindType == bindTemplate:
		t, ok := access.TemplateNamed(b.name)
		if !ok {
			return b, errors.New("invalid BindName: no such templated policy")
		}
		if err := checkVariable(t, b.variable); err != nil {
			return b, fmt.Errorf("invalid BindVars: %w", err)
		}
	case r.BindVarName != "":
		return b, errors.New("invalid BindVars: they apply only to the BindType templated-policy")
	case (r.BindType == bindService || r.BindType == bindNode) && !access.ValidIdentityName(b.name):
		return b, fmt.Errorf("invalid BindName: %w", errIdentityName)
	}
	return b, nil
}

var errIdentityName = errors.New("the name must have up to 256 lowercase letters, digits, '-' and '_', and must begin and end with a letter or digit")

// checkVariable validates the value of the variable Name for a template.
func checkVariable(t access.Template, value string) error {
	switch {
	case t.HasVariable && !access.ValidIdentityName(value):
		return errIdentityName
	case !t.HasVariable && value != "":
		return errors.New("the templated policy has no variables")
	}
	return nil
}

// maxBindName is the size limit of a name after claims have been substituted. It exceeds the length
// of every valid name.
const maxBindName = 1 << 10

// interpolate replaces each ${value.NAME} in template. As in Consul, values are converted to lower
// case, and a claim that the token lacks is empty.
func (m *jwtMethod) interpolate(template string, claims mappedClaims) (string, error) {
	var out []byte
	for len(out) <= maxBindName {
		before, rest, found := strings.Cut(template, "${")
		if out = append(out, before...); !found {
			return string(out), nil
		}
		variable, after, closed := strings.Cut(rest, "}")
		name, isValue := strings.CutPrefix(strings.TrimSpace(variable), "value.")
		if !closed || !isValue || !mapsTo(m.values, name) {
			return "", errors.New("a placeholder must be ${value.NAME}, with a name from the auth method's ClaimMappings")
		}
		for _, c := range []byte(claims.Values[name]) {
			if c >= 'A' && c <= 'Z' { // strings.ToLower would turn the Kelvin sign into a valid letter
				c += 'a' - 'A'
			}
			out = append(out, c)
		}
		template = after
	}
	return "", errors.New("the name is too long")
}
