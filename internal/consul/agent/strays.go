package agent

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

const (
	// strayCriticalAfter gives a node's agent time to join, and a new server time to discover the
	// pool. Together with the pause between two sweeps, it stays within the documented minute.
	strayCriticalAfter   = 55 * time.Second
	strayDeregisterAfter = 10 * time.Minute
	// strayDisputedAfter is how long a stray may stay healthy until an observer concludes that the
	// server in charge knows the node.
	strayDisputedAfter = 2 * time.Minute

	// The pause between two sweeps is sweepRest times the duration of a sweep, within these limits.
	sweepEvery   = 2 * time.Second
	sweepLongest = 30 * time.Second
	sweepRest    = 50
)

// Strays fails and later deregisters the nodes whose serfHealth check nothing maintains, such as the
// nodes of a restored snapshot, or those that died while no server was running. Every server counts
// how long such nodes have been missing, so that a change of the leader does not restart the count,
// but only one server writes.
type Strays struct {
	Directory Directory
	Who       policy.Principal
	Log       *slog.Logger
	Now       func() time.Time

	found map[string]stray // by node name
	swept time.Time
	pause time.Duration
}

type stray struct {
	since    time.Time
	disputed bool // the server in charge kept the node healthy, so this server's view may be incomplete
}

// Sweep describes what a server knows about the nodes.
type Sweep struct {
	// InCharge is false on a server that only counts, from its local state.
	InCharge bool
	// Maintained reports whether gossip or Raft contact supplies the health of a node.
	Maintained func(*catalog.Node) bool
	// InContact has the lowercase names of the nodes whose agents call a server. They do not fail. A
	// node that has already failed is still deregistered, because nothing else would clear its check.
	InContact map[string]bool

	servers map[string]bool          // never deregistered
	renamed func(*catalog.Node) bool // the node's agent has another name now; may be nil
}

// Due reports whether it is time for the next sweep.
func (s *Strays) Due() bool { return s.Now().Sub(s.swept).Abs() >= s.pause }

// Sweep finds the stray nodes, and changes those whose time has come.
func (s *Strays) Sweep(ctx context.Context, view Sweep) error {
	s.swept, s.pause = s.Now(), reconcileRetry
	changes, err := s.survey(ctx, view)
	if err != nil {
		return err
	}

	s.pause = min(max(sweepRest*s.Now().Sub(s.swept), sweepEvery), sweepLongest)
	for _, node := range s.found {
		if left := node.since.Add(strayCriticalAfter).Sub(s.swept); left > 0 && !node.disputed {
			s.pause = min(s.pause, left)
		}
	}

	if !view.InCharge {
		return nil
	}
	return s.write(ctx, changes)
}

// survey updates s.found, and returns one operation for each node that must change.
func (s *Strays) survey(ctx context.Context, view Sweep) (changes []catalog.Op, err error) {
	// After one read with a quorum, the local state is at least as new as the start of the sweep.
	nodes, err := s.Directory.Lookup(ctx, s.Who, core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNodes}, Serializable: !view.InCharge})
	if err != nil {
		return nil, err
	}

	now, found := s.Now(), map[string]stray{}
	for i := range nodes.Nodes {
		node := &nodes.Nodes[i]
		if view.Maintained(node) {
			continue
		}
		query := catalog.Query{Kind: catalog.QueryNodeChecks, Name: node.Name}
		answer, err := s.Directory.Lookup(ctx, s.Who, core.LookupRequest{Query: query, Serializable: true})
		if err != nil {
			return nil, err
		}
		checks := answer.Checks
		if !slices.ContainsFunc(checks, func(c catalog.Check) bool { return c.ID == SerfHealth && c.ServiceID == "" }) {
			continue // An external node has no agent.
		}
		if view.servers[node.Name] && FromContact(checks) {
			continue
		}
		if view.InContact[ascii.Lower(node.Name)] && !failed(checks) {
			continue
		}

		state, known := s.found[node.Name]
		switch {
		case !known:
			state.since = now
		case view.InCharge || failed(checks):
			state.disputed = false
		case state.disputed || now.Sub(state.since) >= strayDisputedAfter:
			state = stray{since: now, disputed: true}
		}
		found[node.Name] = state

		missing := now.Sub(state.since)
		switch {
		case missing >= strayDeregisterAfter && !view.servers[node.Name]:
			changes = append(changes, catalog.Op{Verb: catalog.NodeDelete, Node: &catalog.Node{Name: node.Name}})
		case failed(checks):
		case view.renamed != nil && view.renamed(node), missing >= strayCriticalAfter:
			changes = append(changes, health(node.Name, Critical, outputFailed, checks)...)
		}
	}
	s.found = found
	return changes, nil
}

// write proposes the changes in batches. The catalog rejects a batch if one of its nodes has just
// been deregistered, and the next sweep then covers the others.
func (s *Strays) write(ctx context.Context, changes []catalog.Op) error {
	for batch := range slices.Chunk(changes, reconcileBatch) {
		outcome, err := s.Directory.Discover(ctx, s.Who, batch)
		if err != nil {
			return err
		}
		if len(outcome.Failures) > 0 {
			continue
		}
		for _, op := range batch {
			if op.Verb == catalog.NodeDelete {
				s.Log.Info("deregistered a node whose agent is missing", "node", op.Node.Name)
			} else {
				s.Log.Warn("a node's agent is missing; its services are critical, and its sessions end", "node", op.Check.Node)
			}
		}
	}
	return nil
}
