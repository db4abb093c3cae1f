package agent

import (
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// An agent that has lost its access cannot report that a service has failed, so the leader gives
// its node a critical check. The leader never removes that check. The agent's anti-entropy does, as
// for any unknown check, which proves its access and brings the other checks up to date.
// docs/decisions/0220-enrolled-agents.md explains why serfHealth is not used.

const (
	// The pause between two passes is withdrawRest times the duration of a pass, within these limits.
	withdrawEvery   = 2 * time.Second
	withdrawLongest = 30 * time.Second
	withdrawRest    = 25

	accessCheckName = "Agent Certificate"
	outputNoAccess  = "The agent's certificate was revoked or is no longer valid, so the state of its services is unknown"
)

// CutOffNodes holds the nodes whose agents have lost their access, by lowercase name. The value is
// true if an agent has used the name lately. Otherwise, the name may now belong to an external node.
type CutOffNodes map[string]bool

// withdrawLoop runs until ctx is done. It is active only while the local server is the leader.
func (a *Agent) withdrawLoop(ctx context.Context) {
	var failures failureLog
	for pause := withdrawEvery; wait.For(ctx, pause); {
		if pause = withdrawEvery; !a.o.IsLeader() {
			continue
		}
		began := a.o.Now()
		nodes, err := a.unmarked(ctx)
		pause = min(max(withdrawRest*a.o.Now().Sub(began), withdrawEvery), withdrawLongest)
		if err == nil && len(nodes) > 0 {
			err = a.withdraw(ctx, nodes)
		}
		if ctx.Err() == nil {
			failures.report(a.o.Log, err, true, "failed to withdraw the services of revoked agents; retrying", "resumed withdrawing the services of revoked agents")
		}
	}
}

// unmarked returns the nodes that are cut off and lack the check, according to the local state.
func (a *Agent) unmarked(ctx context.Context) (names []string, err error) {
	cutOff, err := a.o.CutOff(ctx)
	if err != nil || len(cutOff) == 0 {
		return nil, err
	}
	lookup := func(kind catalog.Kind, name string) (core.Answer, error) {
		return a.o.Directory.Lookup(ctx, a.o.Who, core.LookupRequest{Query: catalog.Query{Kind: kind, Name: name}, Serializable: true})
	}
	nodes, err := lookup(catalog.QueryNodes, "")
	if err != nil {
		return nil, err
	}
	for _, n := range nodes.Nodes {
		recent, ok := cutOff[ascii.Lower(n.Name)]
		if !ok {
			continue
		}
		found, err := lookup(catalog.QueryNodeChecks, n.Name)
		if err != nil {
			return nil, err
		}
		gossips := slices.ContainsFunc(found.Checks, func(c catalog.Check) bool { return c.ID == SerfHealth })
		marked := slices.ContainsFunc(found.Checks, func(c catalog.Check) bool {
			return c.ID == AccessCheck && c.ServiceID == "" && c.Status == Critical
		})
		if !marked && (recent || gossips) {
			names = append(names, n.Name)
		}
	}
	return names, nil
}

// withdraw marks those of the nodes that are still cut off after a linearizable read. A new leader
// may not have applied the latest enrollments before that read.
func (a *Agent) withdraw(ctx context.Context, nodes []string) error {
	if _, err := a.o.Directory.Lookup(ctx, a.o.Who, core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNode, Name: nodes[0]}}); err != nil {
		return err
	}
	cutOff, err := a.o.CutOff(ctx)
	if err != nil {
		return err
	}
	for _, name := range nodes {
		if _, ok := cutOff[ascii.Lower(name)]; !ok {
			continue
		}
		check := &catalog.Check{Node: name, ID: AccessCheck, Name: accessCheckName, Status: Critical, Output: outputNoAccess}
		outcome, err := a.o.Directory.Discover(ctx, a.o.Who, []catalog.Op{{Verb: catalog.CheckSet, Check: check}})
		if err != nil {
			return err
		}
		if len(outcome.Failures) == 0 { // otherwise the node has just been deregistered
			a.o.Log.Warn("withdrew the services of a node whose agent has no valid certificate", "node", name)
		}
	}
	return nil
}
