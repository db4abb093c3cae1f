package agent

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/store/catalog"
)

// A clone of an agent has its name and its node ID, and so does an agent that restarts at a new
// address. Gossip tells them apart, because it gives the name to the new address only some time
// after the previous address has failed. The agent writes nothing until the leader has moved the node.

var errRegisteredElsewhere = errors.New("an agent with this node name and ID is registered at another address")

// isEarlierServer reports whether m is a live server whose release does not move nodes.
func isEarlierServer(m serf.Member) bool {
	return isServer(m) && m.Status == serf.StatusAlive && m.Tags[nodeAddressTag] == ""
}

// hasTwin reports whether gossip has ever shown this agent's name and ID at another address.
func (a *Agent) hasTwin() bool { return a.gossip != nil && a.gossip.twin.Load() }

// checkAddress returns an error if the catalog's node belongs to an agent at another address. An
// agent that has had the node, and knows of no twin, instead corrects an address that a client has set.
func (a *Agent) checkAddress(nodes []catalog.Node, checks []catalog.Check) error {
	if a.gossip == nil || len(nodes) == 0 || a.located && !a.hasTwin() {
		return nil
	}
	// A critical node may only be paused. It is taken at once only if no leader would move it.
	held := FromGossip(checks) && slices.ContainsFunc(checks, func(c catalog.Check) bool {
		return c.ID == SerfHealth && (c.Status != Critical || !slices.ContainsFunc(a.gossip.serf.Members(), isEarlierServer))
	})
	if n := nodes[0]; held && strings.EqualFold(n.ID, a.o.Node.ID) && n.Address != a.o.Node.Address {
		a.gossip.nameConflict.Store(true)
		return fmt.Errorf("%w (%q). If this agent has moved, it continues within about a minute. If it is a clone, give it its own name and an empty data directory", errRegisteredElsewhere, n.Address)
	}
	return nil
}

// nodeIDs tracks which member of the pool has each node ID. A failed member keeps its ID, so that a
// clone with another name cannot take it during a restart.
type nodeIDs struct {
	mu     sync.Mutex // leaf lock
	byID   map[string]serf.Member
	byName map[string]string
}

// update records the ID of m, or releases it if m is gone.
func (n *nodeIDs) update(m serf.Member, gone bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.byID == nil {
		n.byID, n.byName = map[string]serf.Member{}, map[string]string{}
	}
	if previous := n.byName[m.Name]; n.byID[previous].Name == m.Name {
		delete(n.byID, previous)
	}
	delete(n.byName, m.Name)
	id := m.Tags["id"]
	if other, taken := n.byID[id]; !gone && id != "" && (!taken || addressOf(other) == addressOf(m)) {
		n.byID[id], n.byName[m.Name] = m, id
	}
}

// holder returns the name of another member that has the ID of m, or "". A member at the same address
// is the same agent under its previous name.
func (n *nodeIDs) holder(m *serf.Member) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if other, ok := n.byID[m.Tags["id"]]; ok && other.Name != m.Name && addressOf(other) != addressOf(*m) {
		return other.Name
	}
	return ""
}
