// Package aclrules parses the rules of Consul's ACL policies, which are written in HCL or JSON. It
// does not evaluate them; see package policy.
//
// Consul ignores keys that it does not know, so a misspelled deny rule has no effect there. Parse
// rejects such a key if it could have restricted access.
package aclrules

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/security/policy"
)

// MaxBytes is the size limit of a policy's rules.
const MaxBytes = 1 << 20

// Omission describes a part of a policy that Consul accepts, but that has no effect.
type Omission struct {
	Line      int
	Reason    string
	Restricts bool // the part could have restricted access
}

// String returns the line number and the reason.
func (o Omission) String() string { return fmt.Sprintf("line %d: %s", o.Line, o.Reason) }

// Parse returns the rules in text, in the order in which they are written. All of them are valid.
// It fails if a part of text that could restrict access would have no effect.
func Parse(text string) ([]policy.Rule, error) {
	rules, omitted, err := ParseStored(text)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(omitted, func(o Omission) bool { return o.Restricts }); i >= 0 {
		return nil, fmt.Errorf("%s; correct or remove it, because it would not restrict access", omitted[i])
	}
	return rules, nil
}

// ParseStored is like Parse, but for a policy that Consul has already accepted, such as a policy in
// a snapshot. It returns the rules that Consul applies, and the parts that Consul ignores.
func ParseStored(text string) ([]policy.Rule, []Omission, error) {
	if len(text) > MaxBytes {
		return nil, nil, fmt.Errorf("the rules are larger than %d MiB; split them into several policies", MaxBytes>>20)
	}
	parse := parseHCL
	if strings.HasPrefix(strings.TrimSpace(text), "{") {
		parse = parseJSON
	}
	items, err := parse(text)
	if err != nil {
		return nil, nil, err
	}
	var c collector
	if err := c.policy(items); err != nil {
		return nil, nil, err
	}
	return c.rules, c.omitted, nil
}

// collector converts a syntax tree to rules.
type collector struct {
	rules   []policy.Rule
	omitted []Omission
}

// resource returns the space that a top-level key refers to. Keys are not case-sensitive, as in
// Consul. Workload identities have no space, because only the service mesh uses them.
func resource(key string) (space policy.Space, prefix, known bool) {
	for _, s := range policy.ConsulSpaces() {
		if strings.EqualFold(key, s.String()) {
			return s, false, true
		}
		if s.HasNames() && strings.EqualFold(key, s.String()+"_prefix") {
			return s, true, true
		}
	}
	return policy.NoSpace, false, strings.EqualFold(key, "identity") || strings.EqualFold(key, "identity_prefix")
}

func (c *collector) policy(items []item) error {
	last := map[policy.Space]int{}
	for i, it := range items {
		space, _, _ := resource(it.key)
		last[space] = i
	}
	for i, it := range items {
		space, prefix, known := resource(it.key)
		switch {
		case !known:
			c.unknown(it)
		case space == policy.NoSpace || space.HasNames():
			if err := c.labeled(it, policy.Rule{Space: space, Prefix: prefix}); err != nil {
				return err
			}
		case i != last[space]:
			c.overridden(it, items[last[space]])
		case it.kind != scalar || it.text != "":
			level, err := levelOf(it, false)
			if err != nil {
				return err
			}
			c.rules = append(c.rules, policy.Rule{Space: space, Access: level})
		}
	}
	return nil
}

// labeled collects the rules below a key such as service_prefix.
func (c *collector) labeled(it item, rule policy.Rule) error {
	malformed := func(line int) error {
		return fmt.Errorf(`line %d: expected %s "NAME" { policy = "…" }`, line, strings.ToLower(it.key))
	}
	groups, ok := it.objects()
	if !ok {
		return malformed(it.line)
	}
	for _, group := range groups {
		for _, label := range group.items {
			if label.kind == scalar && strings.EqualFold(label.key, "policy") { // Consul reads the word policy as the label
				reason := fmt.Sprintf(`the %s rule has no label, such as "" or "NAME"`, strings.ToLower(it.key))
				c.omitted = append(c.omitted, Omission{Line: label.line, Reason: reason, Restricts: label.restricts()})
				continue
			}
			bodies, ok := label.objects()
			if !ok || len(bodies) == 0 {
				return malformed(label.line)
			}
			rule.Name = label.key
			for _, body := range bodies {
				if err := c.block(label.line, body.items, rule); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// block collects the rule that the body of one block defines.
func (c *collector) block(line int, items []item, rule policy.Rule) (err error) {
	last := -1
	for i, it := range items {
		if strings.EqualFold(it.key, "policy") {
			last = i
		}
	}
	if last < 0 {
		return fmt.Errorf(`line %d: the rule for %s has no policy; add policy = "read", "write" or "deny"`, line, quote(rule.Name))
	}
	hasIntentions := rule.Space == policy.Service || rule.Space == policy.NoSpace
	for i, it := range items {
		switch {
		case i == last:
			rule.Access, err = levelOf(it, rule.Space == policy.Key)
		case strings.EqualFold(it.key, "policy"):
			c.overridden(it, items[last])
		case strings.EqualFold(it.key, "sentinel"):
			err = fmt.Errorf("line %d: Sentinel policies are a feature of Consul Enterprise and are not supported", it.line)
		case !hasIntentions || !strings.EqualFold(it.key, "intentions"):
			c.unknown(it)
		case it.kind != scalar || it.text != "":
			_, err = levelOf(it, false) // no endpoint uses intentions
		}
		if err != nil {
			return err
		}
	}
	if rule.Space != policy.NoSpace {
		c.rules = append(c.rules, rule)
	}
	return nil
}

func (c *collector) unknown(it item) {
	reason := quote(it.key) + " is not a known key here"
	switch strings.TrimSuffix(strings.ToLower(it.key), "_prefix") {
	case "namespace", "partition":
		reason = quote(it.key) + " is a feature of Consul Enterprise"
	}
	c.omitted = append(c.omitted, Omission{Line: it.line, Reason: reason, Restricts: it.restricts()})
}

// overridden records that a later item replaces it.
func (c *collector) overridden(it, by item) {
	if it.kind != scalar || !strings.EqualFold(it.text, by.text) {
		reason := fmt.Sprintf("%s is set again on line %d", quote(it.key), by.line)
		c.omitted = append(c.omitted, Omission{Line: it.line, Reason: reason, Restricts: it.restricts()})
	}
}

// restricts reports whether v contains an access level below write. Such a level can override a
// wider rule or the default policy.
func (v value) restricts() bool {
	if v.kind == scalar {
		level, ok := levelNamed(v.text)
		return ok && level != policy.AllowWrite
	}
	return slices.ContainsFunc(v.items, func(it item) bool { return strings.EqualFold(it.key, "sentinel") || it.restricts() })
}

func levelNamed(name string) (policy.Access, bool) {
	for _, level := range [...]policy.Access{policy.AllowRead, policy.AllowList, policy.AllowWrite, policy.Deny} {
		if strings.ToLower(name) == level.String() {
			return level, true
		}
	}
	return 0, false
}

func levelOf(it item, mayList bool) (policy.Access, error) {
	level, ok := levelNamed(it.text)
	switch {
	case ok && (mayList || level != policy.AllowList):
		return level, nil
	case ok:
		return 0, fmt.Errorf(`line %d: "list" applies only to key and key_prefix rules; use "read", "write" or "deny"`, it.line)
	case it.kind != scalar:
		return 0, fmt.Errorf(`line %d: %s takes no label or block; write %[2]s = "read", "write" or "deny"`, it.line, strings.ToLower(it.key))
	}
	return 0, fmt.Errorf(`line %d: invalid %s %s; use "read", "write" or "deny"`, it.line, strings.ToLower(it.key), quote(it.text))
}

// quote quotes the beginning of text for a message.
func quote(text string) string {
	const limit = 64
	if len(text) > limit {
		return strconv.Quote(text[:limit]) + "…"
	}
	return strconv.Quote(text)
}
