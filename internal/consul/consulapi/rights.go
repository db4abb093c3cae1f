package consulapi

import (
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// The agent writes to the catalog under its own principal, so a caller of the agent endpoints must
// hold the equivalent catalog permissions. Callers with full permissions and callers with this
// node's certificate are authorized locally. All other callers are authorized by the directory,
// which also audits denials.

// reads wraps an endpoint that reads from this agent. The caller needs permission to read the
// catalog.
func reads(do handler) handler {
	return func(c *call) error {
		if !hasFullAccess(c.who) && !(c.who.Kind() == policy.Holder && c.who.Role() == policy.RoleAgent) {
			if _, err := c.api.o.Directory.Servers(c.r.Context(), c.who); isDenied(err) {
				return err
			}
		}
		return do(c)
	}
}

// requireNodeWrite wraps an endpoint that modifies this agent. The caller needs permission to
// modify this agent's node.
func requireNodeWrite(do handler) handler {
	return func(c *call) error {
		own := c.who.Kind() == policy.Holder && c.who.Role() == policy.RoleAgent && c.who.Name() == c.api.o.Node
		if !hasFullAccess(c.who) && !own {
			n := c.api.o.Agent.Node()
			if _, err := c.discover(catalog.Op{Verb: catalog.NodeSet, Node: &n, SkipNodeUpdate: true}); err != nil {
				return err
			}
		}
		return do(c)
	}
}

// requireFullAccess wraps an endpoint that affects other agents. The caller needs full permissions.
func requireFullAccess(do handler) handler {
	return func(c *call) error {
		if !hasFullAccess(c.who) {
			if _, err := c.discover(catalog.Op{Verb: catalog.KVGetOrEmpty, Pair: &catalog.Pair{Key: "rights"}}); err != nil {
				return err
			}
		}
		return do(c)
	}
}

// hasFullAccess reports whether the principal has full permissions.
func hasFullAccess(who policy.Principal) bool { return who.IsAdmin() || who.OpenWhenAuthOff() }

// isDenied reports whether err is an authentication or authorization failure.
func isDenied(err error) bool {
	f := fault.From(err)
	return f != nil && (f.Kind == fault.Denied || f.Kind == fault.Unauthenticated)
}
