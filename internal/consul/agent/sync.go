package agent

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

const (
	syncSoon   = time.Second      // delay after the first failure, plus up to 100% jitter
	syncRetry  = 15 * time.Second // maximum retry delay
	syncBatch  = 64               // units per proposal
	scaleAbove = 128              // cluster size above which the sync interval grows
)

// unit is a pending catalog change for one service or check.
type unit struct {
	what    string
	op      catalog.Op
	written func() // called under mu after a successful write
	follows bool   // must be in the same proposal as the previous unit
}

// syncLoop runs the anti-entropy loop. It writes changes immediately, runs a full sync
// periodically, and retries failures with backoff.
func (a *Agent) syncLoop(ctx context.Context) {
	full := time.NewTimer(0)
	defer full.Stop()
	late := time.NewTimer(time.Hour)
	defer late.Stop()
	failed := 0 // consecutive failures
	var failures failureLog
	for {
		var err error
		fullSync := false
		select {
		case <-ctx.Done():
			return
		case <-full.C:
			fullSync = true
			err = a.syncFull(ctx)
			if err == nil {
				if a.gossip != nil {
					a.gossip.nameConflict.Store(false)
				}
				d := a.o.SyncInterval * time.Duration(intervalScale(len(a.Members())))
				full.Reset(d + a.stagger(d/16))
			}
		case <-a.kick:
			err = a.syncChanges(ctx)
		case <-late.C:
			err = a.syncChanges(ctx)
		}
		if ctx.Err() == nil {
			failures.report(a.o.Log, err, fullSync, "the catalog does not know this agent's current state because the sync failed; retrying", "the catalog is in sync with this agent again")
		}
		if err != nil && ctx.Err() == nil {
			d := wait.Backoff{First: syncSoon, Limit: syncRetry}.Delay(failed)
			full.Reset(d + a.stagger(d))
			failed++
		} else {
			failed = 0
		}
		late.Reset(a.nextDeferred())
	}
}

// intervalScale returns the sync interval multiplier for a cluster of the given size. The
// multiplier increases by one each time the cluster size doubles beyond 128 nodes.
func intervalScale(nodes int) int {
	if nodes <= scaleAbove {
		return 1
	}
	return 1 + bits.Len(uint((nodes-1)/scaleAbove))
}

// nextDeferred returns the time until the next deferred output change is due.
func (a *Agent) nextDeferred() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := time.Hour
	for _, c := range a.mu.checks {
		if !c.deferUntil.IsZero() {
			next = min(next, c.deferUntil.Sub(a.o.Now()))
		}
	}
	return max(next, 0)
}

// syncNow writes pending changes before a registration returns. If the write fails, the sync loop
// retries it.
func (a *Agent) syncNow(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	if err := a.syncChanges(ctx); err != nil {
		a.o.Log.Warn("failed to sync a registration to the catalog; will retry", "error", err)
		a.wake()
	}
}

// lockSync acquires the lock for writing this node to the catalog.
func (a *Agent) lockSync(ctx context.Context) error {
	select {
	case a.syncing <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// syncChanges writes pending changes to the catalog. If no full sync has run yet, syncChanges runs
// a full sync instead, because the agent's stale tags could otherwise overwrite tags that were
// changed in the catalog.
func (a *Agent) syncChanges(ctx context.Context) error {
	if err := a.lockSync(ctx); err != nil {
		return err
	}
	defer func() { <-a.syncing }()
	if !a.compared {
		return a.compareAndWrite(ctx)
	}
	return a.write(ctx, a.units(), false)
}

// units collects the pending changes. Node-level checks come first, and service checks go in the
// same proposal as their service. Otherwise a service could appear healthy because its checks have
// not been written yet.
func (a *Agent) units() []unit {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.left {
		return nil
	}
	var units []unit
	node := a.o.Node.Name
	for _, id := range sortedKeys(a.mu.goneServices) {
		units = append(units, unit{what: "service " + id, op: catalog.Op{Verb: catalog.ServiceDelete, Service: &catalog.Service{Node: node, ID: id}},
			written: func() { delete(a.mu.goneServices, id) }})
	}
	for _, id := range sortedKeys(a.mu.goneChecks) {
		units = append(units, unit{what: "check " + id, op: catalog.Op{Verb: catalog.CheckDelete, Check: &catalog.Check{Node: node, ID: id}},
			written: func() { delete(a.mu.goneChecks, id) }})
	}
	now := a.o.Now()
	late := map[string][]unit{} // checks by service
	for _, id := range sortedKeys(a.mu.checks) {
		if c := a.mu.checks[id]; !c.synced || !c.deferUntil.IsZero() && !c.deferUntil.After(now) {
			late[c.c.ServiceID] = append(late[c.c.ServiceID], a.checkUnit(c))
		}
	}
	units = append(units, late[""]...)
	for _, id := range sortedKeys(a.mu.services) {
		first := len(units)
		if s := a.mu.services[id]; !s.synced {
			copied := s.s
			units = append(units, unit{what: "service " + id, op: catalog.Op{Verb: catalog.ServiceSet, Service: &copied}, written: func() { s.synced, s.tagsChanged = true, false }})
		}
		units = append(units, late[id]...)
		for i := first + 1; i < len(units); i++ {
			units[i].follows = true
		}
	}
	return units
}

// checkUnit returns the unit that writes the current state of a check.
func (a *Agent) checkUnit(c *check) unit {
	copied, rev := c.c, c.rev
	return unit{what: "check " + c.def.ID, op: catalog.Op{Verb: catalog.CheckSet, Check: &copied}, written: func() {
		c.synced = c.rev == rev || sameCheck(&c.c, &copied, true)
		c.deferUntil = time.Time{}
		if c.synced && c.c.Output != copied.Output { // the output changed while the write was in flight
			c.deferUntil = a.o.Now().Add(a.o.UpdateInterval)
		}
	}}
}

// nextBatch returns the number of units in the next proposal. The result may exceed syncBatch,
// because a service and its checks are never split across proposals.
func nextBatch(units []unit) int {
	n := min(syncBatch, len(units))
	for n < len(units) && units[n].follows {
		n++
	}
	return n
}

// write proposes units. The node is registered first, in case it was removed from the catalog. If
// the catalog rejects a unit, the remaining units are still written. If node is set, the node is
// written even when there are no units.
func (a *Agent) write(ctx context.Context, units []unit, node bool) error {
	if len(units) == 0 && node {
		return a.propose(ctx, nil)
	}
	var first error
	for len(units) > 0 {
		n := nextBatch(units)
		batch := units[:n]
		units = units[n:]
		err := a.propose(ctx, batch)
		if refused, ok := err.(*rejectedError); ok && len(batch) > 1 && !refused.node {
			err = a.writeEach(ctx, batch)
		}
		if _, ok := err.(*rejectedError); err != nil && !ok {
			return err
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// writeEach proposes each unit of a rejected batch separately.
func (a *Agent) writeEach(ctx context.Context, batch []unit) error {
	var first error
	for _, u := range batch {
		err := a.propose(ctx, []unit{u})
		if _, ok := err.(*rejectedError); err != nil && !ok {
			return err
		}
		if first == nil {
			first = err
		}
	}
	return first
}

// rejectedError is the error returned when the catalog rejects a batch.
type rejectedError struct {
	what string // the rejected service, check or node
	text string // the catalog's reason
	node bool   // the node itself was rejected, so its services need not be tried
}

func (r *rejectedError) Error() string {
	return fmt.Sprintf("the catalog rejected %s: %s", r.what, r.text)
}

func (a *Agent) propose(ctx context.Context, batch []unit) error {
	node := a.o.Node
	ops := make([]catalog.Op, 0, len(batch)+1)
	ops = append(ops, catalog.Op{Verb: catalog.NodeSet, Node: &node})
	for _, u := range batch {
		ops = append(ops, u.op)
	}
	outcome, err := a.o.Directory.Discover(ctx, a.o.Who, ops)
	if err != nil {
		return err
	}
	if len(outcome.Failures) > 0 && outcome.Failures[0].Op == 0 && len(a.o.FormerIDs) > 0 {
		if err := a.changeID(ctx); err != nil {
			return err
		}
		if outcome, err = a.o.Directory.Discover(ctx, a.o.Who, ops); err != nil {
			return err
		}
	}
	if len(outcome.Failures) > 0 {
		f := outcome.Failures[0]
		r := &rejectedError{what: "node " + node.Name, text: f.What, node: f.Op == 0}
		if f.Op > 0 && f.Op <= len(batch) {
			r.what = batch[f.Op-1].what
		}
		return r
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, u := range batch {
		u.written()
	}
	return nil
}

// changeID updates this node's ID in the catalog if the catalog has a previous ID. The catalog
// reassigns a name to another ID only if the node's serfHealth check is critical, so the batch
// first marks the check critical. Marking the check critical also invalidates the node's sessions.
func (a *Agent) changeID(ctx context.Context) error {
	node := a.o.Node
	found, err := a.o.Directory.Lookup(ctx, a.o.Who, core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNode, Name: node.Name}})
	if err != nil || len(found.Nodes) == 0 || !slices.Contains(a.o.FormerIDs, found.Nodes[0].ID) {
		return err
	}
	ops := health(node.Name, Critical, "the node ID is changing", nil)
	ops = append(ops, catalog.Op{Verb: catalog.NodeSet, Node: &node})
	ops = append(ops, health(node.Name, Passing, outputAlive, nil)...)
	outcome, err := a.o.Directory.Discover(ctx, a.o.Who, ops)
	if err == nil && len(outcome.Failures) == 0 {
		a.o.Log.Info("updated the node ID in the catalog", "node", node.Name, "old", found.Nodes[0].ID, "new", node.ID)
	}
	return err
}

// syncFull compares the local state with the catalog and writes the differences.
func (a *Agent) syncFull(ctx context.Context) error {
	if err := a.lockSync(ctx); err != nil {
		return err
	}
	defer func() { <-a.syncing }()
	return a.compareAndWrite(ctx)
}

func (a *Agent) compareAndWrite(ctx context.Context) error {
	node, err := a.o.Directory.Lookup(ctx, a.o.Who, core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNode, Name: a.o.Node.Name}})
	if err != nil {
		return err
	}
	checks, err := a.o.Directory.Lookup(ctx, a.o.Who, core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNodeChecks, Name: a.o.Node.Name}})
	if err != nil {
		return err
	}
	a.mu.Lock()
	left := a.mu.left
	a.compareServicesLocked(node.Services)
	a.compareChecksLocked(checks.Checks)
	a.mu.Unlock()
	a.compared = true
	if left {
		return nil
	}
	wrong := len(node.Nodes) == 0 || !sameNode(&node.Nodes[0], &a.o.Node)
	return a.write(ctx, a.units(), wrong)
}

func (a *Agent) compareServicesLocked(existing []catalog.Service) {
	seen := map[string]bool{}
	for i := range existing {
		remote := &existing[i]
		seen[remote.ID] = true
		local, ok := a.mu.services[remote.ID]
		switch {
		case ok:
			if local.s.EnableTagOverride && !local.tagsChanged && !slices.Equal(local.s.Tags, remote.Tags) {
				local.s.Tags = slices.Clone(remote.Tags)
				for _, c := range a.mu.checks {
					if c.c.ServiceID == remote.ID {
						c.c.ServiceTags = local.s.Tags
					}
				}
				a.changedLocked()
			}
			local.synced = sameService(&local.s, remote)
		case remote.ID != ConsulService: // the leader manages the consul service
			a.mu.goneServices[remote.ID] = true
		}
	}
	for id, s := range a.mu.services {
		if !seen[id] {
			s.synced = false
		}
	}
	for id := range a.mu.goneServices {
		if !seen[id] {
			delete(a.mu.goneServices, id)
		}
	}
}

func (a *Agent) compareChecksLocked(existing []catalog.Check) {
	seen := map[string]bool{}
	for i := range existing {
		remote := &existing[i]
		seen[remote.ID] = true
		if local, ok := a.mu.checks[remote.ID]; ok {
			local.synced = sameCheck(&local.c, remote, !local.deferUntil.IsZero())
		} else if remote.ID != SerfHealth && remote.ServiceID != ConsulService {
			a.mu.goneChecks[remote.ID] = true
		}
	}
	for id, c := range a.mu.checks {
		if !seen[id] {
			c.synced = false
		}
	}
	for id := range a.mu.goneChecks {
		if !seen[id] {
			delete(a.mu.goneChecks, id)
		}
	}
}

func sameNode(x, y *catalog.Node) bool {
	return x.ID == y.ID && x.Name == y.Name && x.Address == y.Address && x.Datacenter == y.Datacenter &&
		maps.Equal(x.TaggedAddresses, y.TaggedAddresses) && maps.Equal(x.Meta, y.Meta) && bytes.Equal(x.Extra, y.Extra)
}

func sameService(x, y *catalog.Service) bool {
	return x.ID == y.ID && x.Name == y.Name && x.Kind == y.Kind && slices.Equal(x.Tags, y.Tags) && x.Address == y.Address &&
		x.SocketPath == y.SocketPath && x.Port == y.Port && maps.Equal(x.TaggedAddresses, y.TaggedAddresses) &&
		maps.Equal(x.Meta, y.Meta) && x.Weights == y.Weights && x.EnableTagOverride == y.EnableTagOverride && bytes.Equal(x.Extra, y.Extra)
}

// sameCheck compares the check fields that the agent controls. The catalog fills in the service
// name and tags.
func sameCheck(x, y *catalog.Check, butOutput bool) bool {
	return x.ID == y.ID && x.Name == y.Name && x.Status == y.Status && x.Notes == y.Notes && (butOutput || x.Output == y.Output) &&
		x.ServiceID == y.ServiceID && x.Type == y.Type && x.Interval == y.Interval && x.Timeout == y.Timeout
}
