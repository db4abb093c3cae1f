package core

import (
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// seesAll reports whether the caller may read every possible answer to q. Such an answer needs no
// filtering, and its cached encoding can be used.
func (c *Caller) seesAll(q catalog.Query) bool {
	switch q.Kind {
	case catalog.QueryPair:
		return c.MayRead(policy.Key, q.Name)
	case catalog.QueryPairs, catalog.QueryKeys:
		return c.readsAll(policy.Key, q.Name)
	case catalog.QueryNodes:
		return c.readsAll(policy.Node, "")
	case catalog.QuerySession, catalog.QueryNodeSessions, catalog.QuerySessions:
		return c.readsAll(policy.Session, "")
	case catalog.QueryLocks:
		return c.readsAll(policy.Key, "")
	}
	return c.readsAll(policy.Node, "") && c.readsAll(policy.Service, "")
}

// filter removes everything that the caller may not read from s, which is the answer to q without
// its separator.
func (c *Caller) filter(q catalog.Query, s *datedAnswer) {
	var missing policy.Space
	removed := s.Filter(q, func(space policy.Space, name string) bool {
		ok := c.MayRead(space, name)
		if !ok && missing == policy.NoSpace {
			missing = space
		}
		return ok
	})
	if q.Kind == catalog.QueryKeys {
		s.Keys = catalog.Collapse(s.Keys, q.Name, q.Separator)
	}
	if removed {
		s.cached, s.hidden, s.filtered = nil, missing, c.LearnsOfFiltering()
	}
}
