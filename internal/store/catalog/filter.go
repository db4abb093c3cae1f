package catalog

import (
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/security/policy"
)

// Readable reports whether a caller may read the object with the given name. Sessions have the name
// of their node.
type Readable func(space policy.Space, name string) bool

func (may Readable) check(c *Check) bool {
	return may(policy.Node, c.Node) && (c.ServiceID == "" || may(policy.Service, c.ServiceName))
}

// keep removes the elements of list for which ok is false, and sets removed if there were any.
func keep[T any](list []T, removed *bool, ok func(*T) bool) []T {
	n := 0
	for i := range list {
		if !ok(&list[i]) {
			continue
		}
		if n < i {
			list[n] = list[i]
		}
		n++
	}
	if n == len(list) {
		return list
	}
	if *removed = true; n == 0 {
		return nil
	}
	return list[:n]
}

// Filter removes everything from the answer to q that the caller may not read, and reports whether
// it removed anything. It modifies the slices and the map of a, but not their elements. For
// QueryKeys, q must have no separator; call Collapse afterwards.
func (a *Answer) Filter(q Query, may Readable) (removed bool) {
	a.Pairs = keep(a.Pairs, &removed, func(p *Pair) bool { return may(policy.Key, p.Key) })
	a.Keys = keep(a.Keys, &removed, func(key *string) bool { return may(policy.Key, *key) })
	a.Checks = keep(a.Checks, &removed, may.check)
	a.Sessions = keep(a.Sessions, &removed, func(s *Session) bool { return may(policy.Session, s.Node) })
	a.Instances = keep(a.Instances, &removed, func(i *Instance) bool {
		return may(policy.Node, i.Node.Name) && may(policy.Service, i.Service.Name)
	})
	// The list of names needs no permission on nodes, but its instances and nodes are the input of
	// filter expressions, which could reveal their contents.
	hidden := &removed
	if q.Kind == QueryServiceNames {
		hidden = new(bool)
		for name := range a.Names {
			if !may(policy.Service, name) {
				delete(a.Names, name)
				removed = true
			}
		}
	}
	a.Nodes = keep(a.Nodes, hidden, func(n *Node) bool { return may(policy.Node, n.Name) })
	a.Services = keep(a.Services, hidden, func(s *Service) bool { return may(policy.Node, s.Node) && may(policy.Service, s.Name) })
	return removed
}

// Collapse truncates each of the sorted keys after the first separator that follows prefix, and
// removes duplicates.
func Collapse(keys []string, prefix, separator string) []string {
	for i, key := range keys {
		if at := strings.Index(key[len(prefix):], separator); separator != "" && at >= 0 {
			keys[i] = key[:len(prefix)+at+len(separator)]
		}
	}
	return slices.Compact(keys)
}

// Filter removes the results that the caller may not read. All other results belong to operations
// that required a permission on the object itself.
func (o *Outcome) Filter(may Readable) (removed bool) {
	for i := range o.Results {
		r := &o.Results[i]
		r.Pairs = keep(r.Pairs, &removed, func(p *Pair) bool { return may(policy.Key, p.Key) })
		if r.Node != nil && !may(policy.Node, r.Node.Name) {
			r.Node, removed = nil, true
		}
	}
	return removed
}
