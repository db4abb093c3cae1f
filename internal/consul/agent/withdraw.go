package agent

import (
	"cmp"
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// An agent that has lost its access cannot report that a service has failed, so the leader gives
// its node a critical check. When the access returns, the agent's anti-entropy removes that check
// after it has brought the other checks up to date. ACLs may keep an agent from doing so, and the
// leader then removes the check.
// docs/decisions/0220-enrolled-agents.md explains why serfHealth is not used.

const (
	// The pause between two passes is withdrawRest times the duration of a pass, within these limits.
	withdrawEvery   = 2 * time.Second
	withdrawLongest = 30 * time.Second
	withdrawRest    = 25

	// restoreAfter is how long an agent has access before the leader removes the check. The agent
	// retries its unwritten results at least every 2*syncRetry.
	restoreAfter = 4 * syncRetry

	accessCheckName = "Agent Certificate"
	outputNoAccess  = "The agent's certificate was revoked or is no longer valid, so the state of its services is unknown"
)

// NodeAccess describes a node whose agent has lost its access.
type NodeAccess uint8

// The states of access. The leader leaves all other nodes alone.
const (
	CutOffLately  NodeAccess = iota + 1 // an agent has used the name lately
	CutOffLongAgo                       // the name may now belong to an external node
	Returned                            // the agent has had access again
)

// CutOffNodes holds the nodes whose agents have lost their access, by lowercase name.
type CutOffNodes map[string]NodeAccess

func (c CutOffNodes) lacksAccess(name string) bool {
	s := c[ascii.Lower(name)]
	return s == CutOffLately || s == CutOffLongAgo
}

func removesAccessCheck(op catalog.Op) bool {
	return op.Verb == catalog.CheckDelete && op.Check.ID == AccessCheck
}

// EndsWithdrawal returns the name of a node if ops are a proposal in which the node's own agent
// removes AccessCheck. Unlike a deregistration, such a proposal begins with the node and its ID.
func EndsWithdrawal(ops []catalog.Op) (node string) {
	if len(ops) == 0 || ops[0].Verb != catalog.NodeSet || ops[0].Node.ID == "" {
		return ""
	}
	node = ops[0].Node.Name
	if !slices.ContainsFunc(ops, func(op catalog.Op) bool { return removesAccessCheck(op) && op.Check.Node == node }) {
		return ""
	}
	return node
}

// withdrawer adds and removes AccessCheck.
type withdrawer struct {
	o        *Options
	returned map[string]time.Time // when each node was first found with both access and the check
}

// withdrawLoop runs until ctx is done. It is active only while the local server is the leader.
func (a *Agent) withdrawLoop(ctx context.Context) {
	var failures failureLog
	w := withdrawer{o: &a.o}
	for pause := withdrawEvery; wait.For(ctx, pause); {
		if pause = withdrawEvery; !a.o.IsLeader() {
			w.returned = nil
			continue
		}
		began := a.o.Now()
		mark, restore, err := w.survey(ctx)
		pause = min(max(withdrawRest*a.o.Now().Sub(began), withdrawEvery), withdrawLongest)
		if err == nil {
			err = w.apply(ctx, mark, restore)
		}
		if ctx.Err() == nil {
			failures.report(a.o.Log, err, true, "failed to withdraw the services of revoked agents; retrying", "resumed withdrawing the services of revoked agents")
		}
	}
}

func (w *withdrawer) lookup(ctx context.Context, kind catalog.Kind, name string, local bool) (core.Answer, error) {
	return w.o.Directory.Lookup(ctx, w.o.Who, core.LookupRequest{Query: catalog.Query{Kind: kind, Name: name}, Serializable: local})
}

// survey returns the nodes that must gain and lose the check, according to the local state.
func (w *withdrawer) survey(ctx context.Context) (mark, restore []string, err error) {
	previous, now := w.returned, w.o.Now()
	w.returned = map[string]time.Time{}
	nodes, err := w.o.CutOff(ctx)
	if err != nil {
		return nil, nil, err
	}
	for name, access := range nodes {
		found, err := w.lookup(ctx, catalog.QueryNodeChecks, name, true)
		if err != nil {
			return nil, nil, err
		}
		gossips := slices.ContainsFunc(found.Checks, func(c catalog.Check) bool { return c.ID == SerfHealth })
		marked := slices.ContainsFunc(found.Checks, func(c catalog.Check) bool {
			return c.ID == AccessCheck && c.ServiceID == "" && c.Status == Critical
		})
		switch {
		case marked && access == Returned:
			if w.returned[name] = cmp.Or(previous[name], now); now.Sub(w.returned[name]) >= restoreAfter {
				restore = append(restore, name)
			}
		case !marked && (access == CutOffLately || access == CutOffLongAgo && gossips):
			if found, err = w.lookup(ctx, catalog.QueryNode, name, true); err != nil {
				return nil, nil, err
			}
			if len(found.Nodes) > 0 {
				mark = append(mark, found.Nodes[0].Name)
			}
		}
	}
	return mark, restore, nil
}

// apply writes the result of a survey in batches. The states are read again before and after
// each batch, because agents recover in the meantime.
func (w *withdrawer) apply(ctx context.Context, mark, restore []string) error {
	if len(mark)+len(restore) == 0 {
		return nil
	}
	// A new leader may not have applied the latest enrollments before a linearizable read.
	if _, err := w.lookup(ctx, catalog.QueryNode, w.o.Node.Name, false); err != nil {
		return err
	}
	nodes, err := w.o.CutOff(ctx)
	if err != nil {
		return err
	}
	restore = slices.DeleteFunc(restore, func(name string) bool { return nodes[name] != Returned })
	if _, err := w.write(ctx, catalog.CheckDelete, restore); err != nil {
		return err
	}
	for batch := range slices.Chunk(mark, syncBatch) {
		marked, err := w.write(ctx, catalog.CheckSet, slices.DeleteFunc(batch, func(name string) bool { return !nodes.lacksAccess(name) }))
		if err != nil {
			return err
		}
		if nodes, err = w.o.CutOff(ctx); err != nil {
			return err
		}
		// An agent that has recovered during the write may have synchronized just before it.
		if _, err := w.write(ctx, catalog.CheckDelete, slices.DeleteFunc(marked, nodes.lacksAccess)); err != nil {
			return err
		}
	}
	return nil
}

// write sets or deletes the check of the nodes, and returns those that it has changed. The catalog
// rejects a batch if one of its nodes has just been deregistered, and the next pass covers the rest.
func (w *withdrawer) write(ctx context.Context, verb catalog.Verb, nodes []string) (written []string, err error) {
	for batch := range slices.Chunk(nodes, syncBatch) {
		var ops []catalog.Op
		for _, name := range batch {
			ops = append(ops, catalog.Op{Verb: verb, Check: &catalog.Check{Node: name, ID: AccessCheck, Name: accessCheckName, Status: Critical, Output: outputNoAccess}})
		}
		outcome, err := w.o.Directory.Discover(ctx, w.o.Who, ops)
		if err != nil {
			return nil, err
		}
		if len(outcome.Failures) > 0 {
			continue
		}
		if written = append(written, batch...); verb == catalog.CheckSet {
			w.o.Log.Warn("withdrew the services of nodes whose agents have no valid certificate", "nodes", batch)
		} else {
			w.o.Log.Info("restored the services of nodes whose agents have access again", "nodes", batch)
		}
	}
	return written, nil
}
