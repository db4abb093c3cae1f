package policy

import "strings"

// Scope says which names a Question is about.
type Scope string

// Scopes.
const (
	OneName   Scope = "one"   // the name itself
	EveryName Scope = "every" // all names with the prefix
	SomeName  Scope = "some"  // at least one name with the prefix
)

// Question asks whether a request would be permitted. The console asks questions to decide what it
// offers. An answer never authorizes anything.
type Question struct {
	Verb   Verb
	Space  Space
	Action Action // applies to Control
	Scope  Scope
	Name   string
}

// String returns a question about one of Consul's spaces as VERB:SPACE:SCOPE:NAME.
func (q Question) String() string {
	return strings.Join([]string{q.Verb.String(), q.Space.String(), string(q.Scope), q.Name}, ":")
}

// ParseQuestion is the inverse of Question.String.
func ParseQuestion(text string) (Question, bool) {
	for _, verb := range []Verb{Read, Write} {
		for _, space := range ConsulSpaces() {
			for _, scope := range []Scope{OneName, EveryName, SomeName} {
				q := Question{Verb: verb, Space: space, Scope: scope}
				if name, ok := strings.CutPrefix(text, q.String()); ok {
					q.Name = name
					return q, true
				}
			}
		}
	}
	return Question{}, false
}

// Answer answers a question about one of Consul's spaces.
func Answer(v *View, who *Principal, q Question) bool {
	allows := func(name string) bool {
		r := Resource{Space: q.Space, Name: name, Prefix: q.Scope == EveryName}
		if q.Space == Node || q.Space == Session {
			r.Owner = name
		}
		return Decide(v, who, q.Verb, &r).Allowed
	}
	if q.Scope != SomeName {
		return allows(q.Name)
	}

	// Decisions change only at the names of rules and at the caller's own node, so it is enough to
	// try each of these, and a name below it.
	names := []string{q.Name, who.name}
	for _, rule := range v.rulesOf(who) {
		if rule.Space == q.Space {
			names = append(names, rule.Name)
		}
	}
	for _, name := range names {
		if strings.HasPrefix(name, q.Name) && (allows(name) || allows(name+"\xff")) {
			return true
		}
	}
	return false
}

// rulesOf returns the rules of the subject or the token of who.
func (v *View) rulesOf(who *Principal) []Rule {
	g := v.Subject(who)
	if who.acl != ACLOff && v.Grants != nil {
		g = v.Grants.OfToken(who.token)
	}
	if g == nil {
		return nil
	}
	return g.Rules.All()
}

// EtcdSpans returns the spans of etcd keys to which who may apply verb. Decide permits a span if
// and only if one of them contains it.
func EtcdSpans(v *View, who *Principal, verb Verb) []Span {
	allows := func(s Span) bool { return Decide(v, who, verb, &Resource{Space: EtcdKey, Span: s}).Allowed }
	if all := (Span{Start: []byte{0}}); allows(all) { // no key is empty
		return []Span{all}
	}

	var sets []PermissionSet
	if g := v.Subject(who); g != nil && g.Rules != nil {
		sets = append(sets, g.Rules.read, g.Rules.write)
	}
	if account, _ := v.account(who); account != nil {
		sets = append(sets, account.Read, account.Write)
	}

	var spans []Span
	for _, set := range sets {
		for _, s := range set.Spans() {
			if allows(s) {
				spans = append(spans, s)
			}
		}
	}
	return spans
}

// Within answers a question about etcd keys from the result of EtcdSpans for its verb.
func (q Question) Within(spans []Span) bool {
	asked := (&Rule{Name: q.Name, Prefix: q.Scope != OneName}).span()
	if q.Name == "" {
		asked.Start = []byte{0}
	}

	for _, s := range spans {
		permitted := NewPermissionSet(s)
		if permitted.Contains(asked) {
			return true
		}
		overlaps := permitted.ContainsKey(asked.Start) || NewPermissionSet(asked).ContainsKey(s.Start)
		if q.Scope == SomeName && overlaps {
			return true
		}
	}
	return false
}
