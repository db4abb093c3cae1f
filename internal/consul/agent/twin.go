package agent

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// A clone of an agent has its name and its node ID, and so does an agent that restarts at a new
// address. Gossip tells them apart, because it gives the name to the new address only after the
// previous address has failed. Until then, the agent leaves the node alone.

var errAliveElsewhere = errors.New("an agent with this node name and ID is alive at another address")

// hasTwin reports whether gossip has ever shown this agent's name and ID at another address.
func (a *Agent) hasTwin() bool { return a.gossip != nil && a.gossip.twin.Load() }

// checkAddress returns an error if the catalog's node belongs to a live agent at another address. An
// agent that has had the node, and knows of no twin, instead corrects an address that a client has set.
func (a *Agent) checkAddress(nodes []catalog.Node, checks []catalog.Check) error {
	if a.gossip == nil || len(nodes) == 0 || a.located && !a.hasTwin() {
		return nil
	}
	alive := slices.ContainsFunc(checks, func(c catalog.Check) bool { return c.ID == SerfHealth && c.Status != Critical })
	if n := nodes[0]; alive && strings.EqualFold(n.ID, a.o.Node.ID) && n.Address != a.o.Node.Address {
		a.gossip.nameConflict.Store(true)
		return fmt.Errorf("%w (%q). If this agent has moved, it continues once that address has failed. If it is a clone, give it its own name and an empty data directory", errAliveElsewhere, n.Address)
	}
	return nil
}
