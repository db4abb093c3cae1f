package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Access is the level of access that a Rule grants. If several rules have the same space, name and
// Prefix, the highest value applies. The values are stored and must never change.
type Access uint8

// Access levels. AllowWrite includes AllowList, which includes AllowRead.
const (
	noAccess Access = iota
	AllowRead
	AllowList
	AllowWrite
	Deny
)

var accessNames = [...]string{"none", "read", "list", "write", "deny"}

// String returns the name that Consul's ACL rules use for a.
func (a Access) String() string {
	if int(a) >= len(accessNames) {
		return fmt.Sprintf("access(%d)", uint8(a))
	}
	return accessNames[a]
}

func (a Access) allows(verb Verb) bool {
	switch verb {
	case Read:
		return a == AllowRead || a == AllowList || a == AllowWrite
	case List:
		return a == AllowList || a == AllowWrite
	case Write:
		return a == AllowWrite
	}
	return false
}

// Rule grants or denies access to one name, or to all names with a prefix.
type Rule struct {
	Space  Space
	Name   string // empty in spaces that have no names
	Prefix bool
	Access Access
	Source string // the policy or identity that the rule came from, for messages; not stored
}

// Valid reports whether r can be stored. Rules for etcd keys can only grant read or write access,
// because etcd's permissions are unions.
func (r Rule) Valid() bool {
	switch {
	case r.Access == noAccess || r.Access > Deny:
		return false
	case r.Space == EtcdKey:
		return (r.Access == AllowRead || r.Access == AllowWrite) && (r.Prefix || r.Name != "")
	case !r.Space.IsConsul():
		return false
	case r.Access == AllowList:
		return r.Space == Key
	}
	return r.Space.HasNames() || r.Name == "" && !r.Prefix
}

// String returns r in the syntax of Consul's ACL rules.
func (r Rule) String() string {
	switch {
	case !r.Space.HasNames():
		return fmt.Sprintf("%s = %q", r.Space, r.Access)
	case r.Prefix:
		return fmt.Sprintf("%s_prefix %s { policy = %q }", r.Space, quote(r.Name), r.Access)
	}
	return fmt.Sprintf("%s %s { policy = %q }", r.Space, quote(r.Name), r.Access)
}

// span returns the etcd keys that r covers.
func (r *Rule) span() Span {
	start := []byte(r.Name)
	if !r.Prefix {
		return Span{Start: start, End: append(start[:len(start):len(start)], 0)}
	}
	for end := []byte(r.Name); len(end) > 0; end = end[:len(end)-1] {
		if end[len(end)-1]++; end[len(end)-1] != 0 {
			return Span{Start: start, End: end}
		}
	}
	return Span{Start: start}
}

// Rules is a merged set of rules. It is immutable and safe for concurrent use. A nil *Rules is the
// empty set.
//
// In Consul's spaces, a rule for the exact name decides, and otherwise the rule with the longest
// prefix. For etcd keys, access is the union of all rules.
type Rules struct {
	all         []Rule // sorted by space, name and Prefix
	spaces      [numSpaces]spaceRules
	read, write PermissionSet // etcd keys
}

// spaceRules indexes the rules of one space.
type spaceRules struct {
	sorted   []Rule // part of Rules.all
	exact    map[string]*Rule
	prefixes map[string]*Rule
	lengths  []int // the distinct lengths of the prefixes, longest first
	denies   bool  // some rule denies reading
}

// NewRules merges rules. Invalid rules are ignored.
func NewRules(rules []Rule) *Rules {
	all := slices.DeleteFunc(slices.Clone(rules), func(r Rule) bool { return !r.Valid() })
	slices.SortStableFunc(all, func(a, b Rule) int { return cmp.Or(compareTargets(a, b), cmp.Compare(b.Access, a.Access)) })
	s := &Rules{all: slices.CompactFunc(all, func(a, b Rule) bool { return compareTargets(a, b) == 0 })}
	var read, write []Span
	for i := range s.all {
		r := &s.all[i]
		in := &s.spaces[r.Space]
		in.sorted = s.all[i-len(in.sorted) : i+1]
		if r.Space != EtcdKey {
			in.index(r)
			continue
		}
		if read = append(read, r.span()); r.Access == AllowWrite {
			write = append(write, r.span())
		}
	}
	for i := range s.spaces {
		in := &s.spaces[i]
		slices.SortFunc(in.lengths, func(a, b int) int { return b - a })
		in.lengths = slices.Compact(in.lengths)
	}
	s.read, s.write = NewPermissionSet(read...), NewPermissionSet(write...)
	return s
}

func compareTargets(a, b Rule) int {
	switch c := cmp.Or(cmp.Compare(a.Space, b.Space), strings.Compare(a.Name, b.Name)); {
	case c != 0 || a.Prefix == b.Prefix:
		return c
	case a.Prefix:
		return 1
	}
	return -1
}

func (in *spaceRules) index(r *Rule) {
	if in.exact == nil {
		in.exact, in.prefixes = map[string]*Rule{}, map[string]*Rule{}
	}
	if in.denies = in.denies || r.Access == Deny; !r.Prefix {
		in.exact[r.Name] = r
		return
	}
	in.prefixes[r.Name] = r
	in.lengths = append(in.lengths, len(r.Name))
}

// All returns the merged rules. The caller must not modify them.
func (s *Rules) All() []Rule {
	if s == nil {
		return nil
	}
	return s.all
}

// has reports whether s has a rule for the space.
func (s *Rules) has(space Space) bool { return s != nil && len(s.spaces[space].sorted) > 0 }

// match returns the rule that decides verb on r in one of Consul's spaces, or nil if no rule does.
func (s *Rules) match(verb Verb, r *Resource) *Rule {
	if !s.has(r.Space) {
		return nil
	}
	in := &s.spaces[r.Space]
	switch {
	case !r.Space.HasNames():
		return &in.sorted[0]
	case r.Prefix:
		if below := in.refusing(verb, r.Name); below != nil {
			return below
		}
	default:
		if exact := in.exact[r.Name]; exact != nil {
			return exact
		}
	}
	for _, n := range in.lengths {
		if n <= len(r.Name) {
			if rule := in.prefixes[r.Name[:n]]; rule != nil {
				return rule
			}
		}
	}
	return nil
}

// refusing returns a rule that refuses verb for some name with the given prefix, or nil.
func (in *spaceRules) refusing(verb Verb, prefix string) *Rule {
	if verb == Read && !in.denies {
		return nil
	}
	i, _ := slices.BinarySearchFunc(in.sorted, prefix, func(r Rule, prefix string) int { return strings.Compare(r.Name, prefix) })
	for ; i < len(in.sorted) && strings.HasPrefix(in.sorted[i].Name, prefix); i++ {
		if !in.sorted[i].Access.allows(verb) {
			return &in.sorted[i]
		}
	}
	return nil
}

// Covering returns the rules for etcd keys that grant verb on some part of r.
func (s *Rules) Covering(verb Verb, r *Resource) []Rule {
	if !s.has(EtcdKey) {
		return nil
	}
	var found []Rule
	for _, rule := range s.spaces[EtcdKey].sorted {
		set := NewPermissionSet(rule.span())
		overlaps := set.ContainsKey(r.Span.Start) || !r.OneKey && NewPermissionSet(r.Span).ContainsKey([]byte(rule.Name))
		if overlaps && rule.Access.allows(verb) {
			found = append(found, rule)
		}
	}
	return found
}
