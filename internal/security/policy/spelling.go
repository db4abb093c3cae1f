package policy

import "holdfast.dev/holdfast/internal/base/ascii"

// memberService is the service whose instances are the members.
const memberService = "consul"

// anySpelling narrows d, the decision of a subject's rules. Queries ignore the case of a service's
// name, so an instance of "Consul" is an instance of "consul". A rule that withholds the permission
// to write therefore applies to every spelling. A rule that grants it applies only as it is written.
func (v *View) anySpelling(g *Grant, verb Verb, r *Resource, d Decision) Decision {
	if !g.Subject || v.ExactSpelling || verb != Write || r.Space != Service || r.Prefix {
		return d
	}
	if !d.Allowed || d.Rule == nil {
		return d
	}

	// No spelling of the members' service is granted by accident.
	if equalFold(r.Name, memberService) {
		rule := g.Rules.match(Write, &Resource{Space: Service, Name: memberService})
		if rule == nil {
			return deny(NoPermission)
		}
		if !rule.Access.allows(Write) {
			return Decision{Basis: ByRule, Rule: rule}
		}
	}

	rules := g.Rules.spaces[Service].sorted
	for i := range rules {
		rule := &rules[i]
		if !rule.Access.allows(Write) && rule.matchesFolded(r.Name) && !d.Rule.moreSpecific(rule) {
			return Decision{Basis: ByRule, Rule: rule}
		}
	}
	return d
}

// matchesFolded reports whether r applies to some spelling of name.
func (r *Rule) matchesFolded(name string) bool {
	if r.Prefix && len(name) > len(r.Name) {
		name = name[:len(r.Name)]
	}
	return equalFold(name, r.Name)
}

// moreSpecific reports whether r takes precedence over other, if both apply to a name.
func (r *Rule) moreSpecific(other *Rule) bool {
	if r.Prefix != other.Prefix {
		return other.Prefix
	}
	return len(r.Name) > len(other.Name)
}

// equalFold compares names as the catalog does: it ignores the case of ASCII letters only.
func equalFold(a, b string) bool {
	return len(a) == len(b) && ascii.Lower(a) == ascii.Lower(b)
}
