package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

const (
	aliasWait  = time.Minute     // maximum delay in noticing that a service without checks was removed
	aliasRetry = 5 * time.Second // delay after a failed catalog query, plus up to 100% jitter
)

// runAlias runs an alias check, which mirrors the status of another service or node.
func (a *Agent) runAlias(ctx context.Context, c *check) {
	if c.def.AliasNode != "" && c.def.AliasNode != a.o.Node.Name {
		a.followRemote(ctx, c)
		return
	}
	for {
		a.mu.Lock()
		changed := a.mu.changed
		target, found := a.mu.services[c.def.AliasService]
		var checks []catalog.Check
		for id, other := range a.mu.checks {
			// Skip node-level alias checks, because two of them would depend on each other.
			if id != c.def.ID && (other.c.Type != typeAlias || other.c.ServiceID != "") {
				checks = append(checks, other.c)
			}
		}
		a.mu.Unlock()
		var retry <-chan time.Time
		mayRead, err := a.aliasReader(ctx, c)
		status, output := Critical, "The token of this alias check is unknown."
		switch {
		case err != nil:
			retry = time.After(aliasRetry)
		case found && !mayRead(policy.Service, target.s.Name): // as if the service did not exist
			retry, found = time.After(aliasRetry), false
			fallthrough
		default:
			for i := range checks { // a hidden check of the node still counts
				if checks[i].ServiceID == "" && !mayRead(policy.Node, a.o.Node.Name) {
					checks[i].Name, checks[i].Output = "node", "the details require node:read"
				}
			}
			status, output = aliasOf(c.def, a.o.Node.Name, found, checks)
		}
		if err == nil || fault.From(err).Kind == fault.Unauthenticated { // an outage leaves the status unchanged
			a.mu.Lock()
			a.reportLocked(c, status, output, true)
			a.mu.Unlock()
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-retry:
		}
	}
}

// aliasReader returns what an alias check may read on this agent. A check in a configuration file
// may read everything, because the author of that file controls the agent.
func (a *Agent) aliasReader(ctx context.Context, c *check) (func(policy.Space, string) bool, error) {
	if c.local || !a.o.Tokens.Used() {
		return func(policy.Space, string) bool { return true }, nil
	}
	caller, err := a.o.Identify(ctx, a.o.Tokens.PresentLocally(a.o.Who, a.checkCredential(c).secret), true)
	return caller.MayRead, err
}

// followRemote runs an alias check for another node by watching the catalog.
func (a *Agent) followRemote(ctx context.Context, c *check) {
	var index uint64
	for ctx.Err() == nil {
		who := a.principal(a.checkCredential(c))
		if !c.local { // a caller never reads with the identity of the agent
			who = a.o.Tokens.Present(a.o.Who, a.checkCredential(c).secret)
		}
		checks, err := a.o.Directory.Lookup(ctx, who, core.LookupRequest{
			Query: catalog.Query{Kind: catalog.QueryNodeChecks, Name: c.def.AliasNode}, MinIndex: index, Wait: aliasWait})
		var node core.Answer
		if err == nil {
			node, err = a.o.Directory.Lookup(ctx, who, core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNode, Name: c.def.AliasNode}})
		}
		if err != nil {
			index = 0
			wait.For(ctx, aliasRetry+a.stagger(aliasRetry))
			continue
		}
		index = checks.Index
		found := slices.ContainsFunc(node.Services, func(s catalog.Service) bool { return s.ID == c.def.AliasService })
		status, output := aliasOf(c.def, c.def.AliasNode, found, checks.Checks)
		a.mu.Lock()
		a.reportLocked(c, status, output, true)
		a.mu.Unlock()
	}
}

// aliasOf returns the status and output of an alias check, based on the worst check of the aliased
// node or service.
func aliasOf(def *CheckDefinition, node string, found bool, checks []catalog.Check) (status, output string) {
	if def.AliasService != "" && !found {
		return Critical, fmt.Sprintf("Service %s could not be found on node %s", def.AliasService, node)
	}
	status, output = Passing, "No checks found."
	for _, c := range checks {
		if c.ServiceID != "" && c.ServiceID != def.AliasService {
			continue
		}
		if output == "No checks found." {
			output = "All checks passing."
		}
		if c.Status == Critical || c.Status == Warning && status == Passing {
			status, output = c.Status, fmt.Sprintf("Aliased check %q failing: %s", c.Name, c.Output)
		}
	}
	return status, output
}
