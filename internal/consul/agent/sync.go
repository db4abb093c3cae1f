package agent

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

const (
	syncSoon   = time.Second      // delay after the first failure, plus up to 100% jitter
	syncRetry  = 15 * time.Second // maximum retry delay
	syncBatch  = 64               // units per proposal
	scaleAbove = 128              // cluster size above which the sync interval grows

	resyncSpread = 10 * time.Millisecond // per member, because all agents regain their servers together
)

// unit is a pending catalog change for one service or check.
type unit struct {
	what    string
	op      catalog.Op
	written func() // called under mu after a successful write
	follows bool   // must be in the same proposal as the previous unit
	as      credential
	// fallback is tried if as is denied. It lets a service leave the catalog with its own token, and
	// a TTL check keep its status current after the service has switched to a new token.
	fallback  credential
	keepsNode bool // the proposal leaves the node in the catalog as it is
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
	tokens := a.o.Tokens.Changed()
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
				d := a.o.SyncInterval * time.Duration(intervalScale(len(a.Members())))
				full.Reset(d + a.stagger(d/16))
			}
		case <-tokens:
			tokens, failed = a.o.Tokens.Changed(), 0
			full.Reset(0)
			continue
		case <-a.resync:
			full.Reset(a.stagger(min(resyncSpread*time.Duration(len(a.Members())), a.o.SyncInterval)))
			continue
		case <-a.kick:
			err = a.syncChanges(ctx)
		case <-late.C:
			err = a.syncChanges(ctx)
		}
		if ctx.Err() == nil {
			failures.report(a.o.Log, err, fullSync, "the catalog does not know this agent's current state because the sync failed; retrying", "the catalog is in sync with this agent again")
		}
		if err != nil && ctx.Err() == nil {
			if fullSync || failed == 0 { // frequent changes must not postpone the full sync
				d := wait.Backoff{First: syncSoon, Limit: syncRetry}.Delay(failed)
				if errors.Is(err, errRegisteredElsewhere) { // an agent that has moved must not wait long
					d = syncSoon
				}
				full.Reset(d + a.stagger(d))
				failed++
			}
			late.Stop() // the full sync also writes deferred output
			continue
		}
		failed = 0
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
// not been written yet. For the same reason, the removal of AccessCheck comes last.
func (a *Agent) units() []unit {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.mu.left {
		return nil
	}
	var units, last []unit
	node := a.o.Node.Name
	for _, id := range sortedKeys(a.mu.goneServices) {
		units = append(units, unit{what: "service " + id, op: catalog.Op{Verb: catalog.ServiceDelete, Service: &catalog.Service{Node: node, ID: id}},
			fallback: a.mu.goneServices[id], written: func() { delete(a.mu.goneServices, id) }})
	}
	for _, id := range sortedKeys(a.mu.goneChecks) {
		u := unit{what: "check " + id, op: catalog.Op{Verb: catalog.CheckDelete, Check: &catalog.Check{Node: node, ID: id}},
			fallback: a.mu.goneChecks[id], written: func() { delete(a.mu.goneChecks, id) }}
		if removesAccessCheck(u.op) {
			last = append(last, u)
		} else {
			units = append(units, u)
		}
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
			units = append(units, unit{what: "service " + id, op: catalog.Op{Verb: catalog.ServiceSet, Service: &copied},
				as: a.credentialOf(s.def.Token, s.local, false), written: func() { s.synced, s.tagsChanged = true, false }})
		}
		for _, together := range [...]bool{true, false} { // checks with another credential need another proposal
			for _, u := range late[id] {
				if (first == len(units) || u.as == units[first].as) == together {
					units = append(units, u)
				}
			}
		}
		for i := first + 1; i < len(units); i++ {
			units[i].follows = true
		}
	}
	return append(units, last...)
}

// checkUnit returns the unit that writes the current state of a check.
func (a *Agent) checkUnit(c *check) unit {
	copied, rev, as := c.c, c.rev, a.checkCredential(c)
	var fallback credential
	if c.updater != "" && c.updater != as.secret {
		fallback = a.credentialOf(c.updater, false, false)
	}
	return unit{what: "check " + c.def.ID, op: catalog.Op{Verb: catalog.CheckSet, Check: &copied}, as: as, fallback: fallback, written: func() {
		c.synced = c.rev == rev || sameCheck(&c.c, &copied, true)
		c.deferUntil = time.Time{}
		if c.synced && c.c.Output != copied.Output { // the output changed while the write was in flight
			c.deferUntil = a.o.Now().Add(a.o.UpdateInterval)
		}
	}}
}

// nextBatch returns the number of units in the next proposal, which all have the same credential.
// The result may exceed syncBatch, because a service and its checks are not split across proposals
// unless their credentials differ.
func nextBatch(units []unit) int {
	n := 1
	for n < len(units) && units[n].as == units[0].as && (n < syncBatch || units[n].follows) {
		n++
	}
	return n
}

// write proposes units. The node is registered first, in case it was removed from the catalog. If
// the catalog rejects or denies a unit, the remaining units are still written. If node is set, the
// node is written even when there are no units.
func (a *Agent) write(ctx context.Context, units []unit, node bool) error {
	a.refused.keepOnly(units)
	var first error
	if node && (len(units) == 0 || units[0].as.token || a.hasTwin()) { // only the agent's identity updates the node
		if first = a.propose(ctx, nil); !continues(first) {
			return first
		}
	}
	for len(units) > 0 {
		n := nextBatch(units)
		batch := units[:n]
		units = units[n:]
		err := a.propose(ctx, batch)
		refused, ok := err.(*rejectedError)
		if ofUnit := ok && !refused.node && !lacksSpace(err); ofUnit && (len(batch) > 1 || refused.denied && batch[0].fallback.token) {
			err = a.writeEach(ctx, batch, refused.denied)
		} else {
			err = a.conclude(ctx, batch, err)
		}
		if !continues(err) {
			return err
		}
		first = cmp.Or(first, err)
	}
	return first
}

// continues reports whether other units can still be written after a proposal has returned err.
func continues(err error) bool {
	_, rejected := err.(*rejectedError)
	return err == nil || rejected
}

// writeEach proposes each unit of a rejected batch separately. If the batch was denied, a service
// stays together with its checks.
func (a *Agent) writeEach(ctx context.Context, batch []unit, denied bool) error {
	var first error
	for len(batch) > 0 {
		n := 1
		for denied && n < len(batch) && batch[n].follows {
			n++
		}
		err := a.propose(ctx, batch[:n])
		if refused, ok := err.(*rejectedError); ok && refused.denied && batch[0].fallback.token {
			u := batch[0]
			if u.as = u.fallback; a.propose(ctx, []unit{u}) == nil {
				err, n = nil, 1 // the units that follow have not been written
			}
		}
		if err = a.conclude(ctx, batch[:n], err); !continues(err) {
			return err
		}
		first, batch = cmp.Or(first, err), batch[n:]
	}
	return first
}

func lacksSpace(err error) bool { return errors.Is(err, state.ErrNoSpace) }

// conclude records err as the result of proposing batch, and returns it. If the cluster lacks space,
// conclude first proposes each check and each removal alone. The catalog accepts changes of health
// even then, but not together with a new or changed registration.
func (a *Agent) conclude(ctx context.Context, batch []unit, err error) error {
	if !lacksSpace(err) {
		a.noteResult(batch, err)
		return err
	}
	for _, u := range batch {
		result := err
		if u.op.Verb != catalog.ServiceSet {
			u.keepsNode = true
			result = a.propose(ctx, []unit{u})
		}
		if a.noteResult([]unit{u}, result); !continues(result) {
			return result
		}
	}
	return err
}

// rejectedError is the error returned when the catalog rejects a batch.
type rejectedError struct {
	what   string // the rejected service, check or node
	text   string // the catalog's reason
	node   bool   // the node itself was rejected, so its services need not be tried
	denied bool   // the credential lacks a permission, or its token is unknown
	cause  error  // if not nil, replaces what and text
}

func (r *rejectedError) Unwrap() error { return r.cause }

func (r *rejectedError) Error() string {
	if r.cause != nil {
		return r.cause.Error()
	}
	return fmt.Sprintf("the catalog rejected %s: %s", r.what, r.text)
}

// propose writes a batch whose units all have the same credential. The first operation is normally
// the node. A token needs no permission on the node as long as the node is registered.
func (a *Agent) propose(ctx context.Context, batch []unit) error {
	node := a.o.Node
	var as credential
	if len(batch) > 0 {
		as = batch[0].as
	}
	ops := make([]catalog.Op, 0, len(batch)+1)
	if !as.token || batch[0].op.Verb.Grows() || removesAccessCheck(batch[0].op) {
		keep := len(batch) > 0 && (as.token || batch[0].keepsNode || a.hasTwin())
		ops = append(ops, catalog.Op{Verb: catalog.NodeSet, Node: &node, SkipNodeUpdate: keep && !a.nodeRejected})
	}
	skipped := len(ops)
	for _, u := range batch {
		ops = append(ops, u.op)
	}
	outcome, err := a.o.Directory.Discover(ctx, a.principal(as), ops)
	if err == nil && len(outcome.Failures) > 0 && outcome.Failures[0].Op < skipped && len(a.o.FormerIDs) > 0 {
		if err = a.changeID(ctx); err == nil {
			outcome, err = a.o.Directory.Discover(ctx, a.principal(as), ops)
		}
	}
	if lacksSpace(err) {
		return &rejectedError{cause: err}
	}
	if err != nil && len(batch) > 0 {
		return a.denied(err, batch[0].what, as)
	}
	if err != nil {
		return a.denied(err, "node "+node.Name, as)
	}
	if len(outcome.Failures) > 0 {
		f := outcome.Failures[0]
		r := &rejectedError{what: "node " + node.Name, text: f.What, node: f.Op < skipped}
		if i := f.Op - skipped; i >= 0 && i < len(batch) {
			r.what = batch[i].what
		}
		a.nodeRejected = a.nodeRejected || r.node
		return r
	}
	a.nodeRejected = a.nodeRejected && skipped == 0
	if skipped > 0 && !ops[0].SkipNodeUpdate {
		a.ownsName()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, u := range batch {
		u.written()
	}
	return nil
}

// ownsName records that the catalog has this agent's ID and address under its node name.
func (a *Agent) ownsName() {
	if a.located = true; a.gossip != nil {
		a.gossip.nameConflict.Store(false)
	}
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
	if found.Nodes[0].Address != node.Address { // this agent may be a clone, so gossip must decide
		return nil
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

// readOwn queries this node with the agent's identity. If that identity is refused, the error is a
// *rejectedError and the whole answer counts as hidden.
func (a *Agent) readOwn(ctx context.Context, kind catalog.Kind) (core.Answer, error) {
	found, err := a.o.Directory.Lookup(ctx, a.o.Who, core.LookupRequest{Query: catalog.Query{Kind: kind, Name: a.o.Node.Name}})
	if err != nil {
		return core.Answer{Hidden: policy.Node}, a.denied(err, "a read of node "+a.o.Node.Name, credential{})
	}
	return found, nil
}

func (a *Agent) compareAndWrite(ctx context.Context) error {
	node, refused := a.readOwn(ctx, catalog.QueryNode)
	if !continues(refused) {
		return refused
	}
	checks, err := a.readOwn(ctx, catalog.QueryNodeChecks)
	if !continues(err) {
		return err
	}
	if err := a.checkAddress(node.Nodes, checks.Checks); err != nil {
		a.compared = false
		return err
	}
	a.mu.Lock()
	left := a.mu.left
	a.compareServicesLocked(node.Services, node.Hidden != policy.NoSpace)
	a.compareChecksLocked(checks.Checks, checks.Hidden != policy.NoSpace)
	a.mu.Unlock()
	a.compared = true
	if left {
		return nil
	}
	if len(node.Nodes) > 0 && node.Nodes[0].ID == a.o.Node.ID && node.Nodes[0].Address == a.o.Node.Address {
		a.ownsName()
	}
	wrong := len(node.Nodes) == 0 || !sameNode(&node.Nodes[0], &a.o.Node)
	if err := a.write(ctx, a.units(), wrong); err != nil {
		return err
	}
	return refused
}

// compareServicesLocked finds the services that differ from the catalog. If partial is set, the
// catalog may also have services that the agent may not read.
func (a *Agent) compareServicesLocked(existing []catalog.Service, partial bool) {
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
			if _, known := a.mu.goneServices[remote.ID]; !known {
				a.mu.goneServices[remote.ID] = a.credentialOf("", true, false)
			}
		}
	}
	for id, s := range a.mu.services {
		if !seen[id] && !(partial && s.s.EnableTagOverride) { // a blind write would replace the catalog's tags
			s.synced = false
		}
	}
	if !partial {
		maps.DeleteFunc(a.mu.goneServices, func(id string, _ credential) bool { return !seen[id] })
	}
}

func (a *Agent) compareChecksLocked(existing []catalog.Check, partial bool) {
	seen := map[string]bool{}
	for i := range existing {
		remote := &existing[i]
		seen[remote.ID] = true
		if local, ok := a.mu.checks[remote.ID]; ok {
			local.synced = sameCheck(&local.c, remote, !local.deferUntil.IsZero())
		} else if !catalog.IsSerfHealth(remote.ID) && remote.ServiceID != ConsulService {
			if _, known := a.mu.goneChecks[remote.ID]; !known {
				a.mu.goneChecks[remote.ID] = a.credentialOf("", true, false)
			}
		}
	}
	for id, c := range a.mu.checks {
		if !seen[id] {
			c.synced = false
		}
	}
	if !partial {
		maps.DeleteFunc(a.mu.goneChecks, func(id string, _ credential) bool { return !seen[id] })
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
