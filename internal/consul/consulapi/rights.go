package consulapi

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// The agent writes to the catalog with its own principal. So a caller of the agent's endpoints must have the same rights in the catalog
// itself. For callers with full rights, and for the certificate of this node, that is known here. About all others the directory decides,
// which also records refusals.

// reads wraps an endpoint that reads from this agent. The caller needs the right to read the catalog.
func reads(do handler) handler {
	return func(c *call) error {
		if !everything(c.who) && !(c.who.Kind() == policy.Holder && c.who.Role() == policy.RoleAgent) {
			if _, err := c.api.o.Directory.Servers(c.r.Context(), c.who); refused(err) {
				return err
			}
		}
		return do(c)
	}
}

// changesOwn wraps an endpoint that changes this agent. The caller needs the right to change this agent's node.
func changesOwn(do handler) handler {
	return func(c *call) error {
		own := c.who.Kind() == policy.Holder && c.who.Role() == policy.RoleAgent && c.who.Name() == c.api.o.Node
		if !everything(c.who) && !own {
			n := c.api.o.Agent.Node()
			if _, err := c.discover(catalog.Op{Verb: catalog.NodeSet, Node: &n, SkipNodeUpdate: true}); err != nil {
				return err
			}
		}
		return do(c)
	}
}

// changesAll wraps an endpoint that affects other agents. The caller needs full rights.
func changesAll(do handler) handler {
	return func(c *call) error {
		if !everything(c.who) {
			if _, err := c.discover(catalog.Op{Verb: catalog.KVGetOrEmpty, Pair: &catalog.Pair{Key: "rights"}}); err != nil {
				return err
			}
		}
		return do(c)
	}
}

// everything reports whether who has full rights.
func everything(who policy.Principal) bool { return who.IsAdmin() || who.OpenWhenAuthOff() }

// refused reports whether an error is about rights.
func refused(err error) bool {
	f := fault.From(err)
	return f != nil && (f.Kind == fault.Denied || f.Kind == fault.Unauthenticated)
}
