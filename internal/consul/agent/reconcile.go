package agent

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

const (
	reconcileEvery  = time.Minute            // time between full passes while the local server is in charge
	reconcileRetry  = 5 * time.Second        // retry delay after a failure
	leadershipEvery = 250 * time.Millisecond // how often the agent polls for leadership
	supersedeAfter  = 15 * time.Second       // how long gossip must show another agent under a node's name
	reconcileBatch  = 32                     // members per proposal

	outputAlive  = "Agent alive and reachable"
	outputFailed = "Agent not live or unreachable"
)

// reconciler writes the state of gossip members to the catalog. It is in charge only while the local
// server is the leader or its deputy.
type reconciler struct {
	g         *gossip
	strays    *Strays
	inCharge  bool
	deputy    bool                 // the leader does not gossip, and derives the servers' health from Raft contact
	claims    map[string]time.Time // when each name was first found with another ID in gossip
	failures  failureLog           // logs catalog write failures
	confirmed bool                 // a quorum has confirmed a read of this pass
	recheck   bool                 // gossip disagrees with Raft or the catalog, so the next pass runs early
}

// reconcile runs until ctx is done. It reconciles changed members immediately, and all members when
// the server takes charge and every minute after that. It looks for stray nodes more often.
func (g *gossip) reconcile(ctx context.Context) {
	if g.a.o.IsLeader == nil {
		return
	}
	r := &reconciler{g: g}
	r.begin()
	leads := time.NewTicker(leadershipEvery)
	defer leads.Stop()
	var due time.Time // time of the next full pass; zero while the local server is not in charge
	for {
		var changed []string
		select {
		case <-ctx.Done():
			return
		case <-g.membersChanged:
			changed = g.collectChanged()
		case <-leads.C:
		}

		leader := g.a.o.IsLeader()
		r.deputy = !leader && g.a.o.IsDeputy != nil && g.a.o.IsDeputy()
		r.inCharge = leader || r.deputy
		if !r.inCharge {
			due = time.Time{}
			clear(r.claims)
			if r.strays.Due() {
				_ = r.reap(ctx, withoutPreviousSpellings(g.serf.Members()), nil) // It only counts, and fails while the server starts.
			}
			continue
		}

		now := g.a.o.Now()
		fullPass := due.IsZero() || !now.Before(due)
		var err error
		switch r.confirmed = false; {
		case fullPass:
			r.recheck = false
			err = r.reconcileAll(ctx)
			due = now.Add(reconcileEvery)
		case changed != nil:
			err = r.reconcileNamed(ctx, changed)
		}
		if !fullPass && err == nil && r.strays.Due() {
			err = r.reapNow(ctx)
		}
		if (r.recheck || err != nil) && due.Sub(now) > reconcileRetry {
			due = now.Add(reconcileRetry)
		}
		if ctx.Err() == nil {
			r.failures.report(g.a.o.Log, err, fullPass, "failed to reconcile gossip members with the catalog; retrying", "resumed reconciling gossip members with the catalog")
		}
	}
}

// collectChanged returns the sorted names of the members that have changed since the previous call, so
// that a burst of changes needs only one pass.
func (g *gossip) collectChanged() (names []string) {
	for name := range g.changedMembers.Range {
		g.changedMembers.Delete(name)
		names = append(names, name.(string))
	}
	slices.Sort(names)
	return names
}

func (r *reconciler) begin() {
	if r.strays == nil {
		o := &r.g.a.o
		r.strays = &Strays{Directory: o.Directory, Who: o.Who, Log: o.Log, Now: o.Now}
		r.claims = map[string]time.Time{}
	}
}

// reconcileNamed reconciles the named members.
func (r *reconciler) reconcileNamed(ctx context.Context, names []string) error {
	servers, err := r.servers(ctx)
	if err != nil {
		return err
	}
	var members []serf.Member
	listed := map[string]bool{}
	for _, m := range withoutPreviousSpellings(r.g.serf.Members()) {
		listed[ascii.Lower(m.Name)] = true
		if _, named := slices.BinarySearch(names, m.Name); named {
			members = append(members, m)
		}
	}
	for _, name := range names {
		if !listed[ascii.Lower(name)] { // it was pruned
			members = append(members, serf.Member{Name: name, Status: serf.StatusNone})
		}
	}
	return r.members(ctx, members, servers)
}

// reconcileAll reconciles every member, as well as nodes that are no longer members.
func (r *reconciler) reconcileAll(ctx context.Context) error {
	servers, err := r.servers(ctx)
	if err != nil {
		return err
	}
	members := withoutPreviousSpellings(r.g.serf.Members())
	if err = r.members(ctx, members, servers); err != nil && !lacksSpace(err) {
		return err
	}
	return cmp.Or(r.reap(ctx, members, servers), err)
}

// servers returns the names of the nodes that are voters or are about to become voters.
func (r *reconciler) servers(ctx context.Context) (map[string]bool, error) {
	servers := map[string]bool{r.g.a.o.Node.Name: true} // the local node is the leader, even if its name is not published yet
	if r.g.a.o.RaftMembers == nil {
		return servers, nil
	}
	names, err := r.g.a.o.RaftMembers(ctx)
	for _, n := range names {
		servers[n] = true
	}
	return servers, err
}

// members proposes the catalog changes for the given members. If the catalog rejects one member,
// or the cluster lacks the space for it, the remaining members are still written.
func (r *reconciler) members(ctx context.Context, members []serf.Member, servers map[string]bool) error {
	type change struct {
		name string
		ops  []catalog.Op
	}
	var noSpace error
	for batch := range slices.Chunk(members, reconcileBatch) {
		var changes []change
		var all []catalog.Op
		for _, m := range batch {
			if m.Tags["role"] == "consul" && (m.Status == serf.StatusAlive && !servers[m.Name] || m.Status == serf.StatusLeft && servers[m.Name]) {
				r.recheck = true
			}
			ops, err := r.ops(ctx, m, servers[m.Name])
			if err != nil {
				return err
			}
			if len(ops) > 0 {
				changes = append(changes, change{m.Name, ops})
				all = append(all, ops...)
			}
		}
		if len(all) == 0 {
			continue
		}
		outcome, err := r.g.a.o.Directory.Discover(ctx, r.g.a.o.Who, all)
		switch {
		case lacksSpace(err):
			noSpace = err
			changes = slices.DeleteFunc(changes, func(c change) bool { return slices.ContainsFunc(c.ops, registers) })
		case err != nil:
			return err
		case len(outcome.Failures) == 0:
			continue
		}
		for _, c := range changes {
			outcome, err := r.g.a.o.Directory.Discover(ctx, r.g.a.o.Who, c.ops)
			if lacksSpace(err) {
				noSpace = err
			} else if err != nil {
				return err
			}
			for _, f := range outcome.Failures {
				r.g.a.o.Log.Error("the catalog rejected a gossip member", "member", c.name, "reason", f.What)
			}
		}
	}
	return noSpace
}

func registers(op catalog.Op) bool {
	return op.Verb == catalog.NodeSet || op.Verb == catalog.ServiceSet
}

// withoutPreviousSpellings removes the members that are gone and whose node belongs to a live member.
// Gossip distinguishes names by case, but the catalog does not.
func withoutPreviousSpellings(members []serf.Member) []serf.Member {
	alive := map[string]bool{}
	for _, m := range members {
		if m.Status == serf.StatusAlive {
			alive[ascii.Lower(m.Name)] = true
		}
	}
	return slices.DeleteFunc(members, func(m serf.Member) bool { return m.Status != serf.StatusAlive && alive[ascii.Lower(m.Name)] })
}

// lookup reads the catalog. Only the first read of a pass waits for a quorum. The later reads of the
// local state are then at least as new as the start of the pass.
func (r *reconciler) lookup(ctx context.Context, kind catalog.Kind, name string) (core.Answer, error) {
	found, err := r.g.a.o.Directory.Lookup(ctx, r.g.a.o.Who, core.LookupRequest{Query: catalog.Query{Kind: kind, Name: name}, Serializable: r.confirmed})
	r.confirmed = err == nil
	return found, err
}

// ops returns the operations that make the catalog agree with gossip about one member.
func (r *reconciler) ops(ctx context.Context, m serf.Member, server bool) ([]catalog.Op, error) {
	found, err := r.lookup(ctx, catalog.QueryNode, m.Name)
	if err != nil {
		return nil, err
	}
	checks, err := r.lookup(ctx, catalog.QueryNodeChecks, m.Name)
	if err != nil {
		return nil, err
	}
	existing := len(found.Nodes) > 0
	switch {
	case server && r.deputy && existing && m.Status == serf.StatusAlive:
		return consulService(m, server, found.Services), nil
	case server && r.deputy:
		return nil, nil
	case server && m.Status != serf.StatusAlive && FromContact(checks.Checks):
		return nil, nil
	}

	switch m.Status {
	case serf.StatusAlive:
		var ops []catalog.Op
		currentChecks := checks.Checks
		set := catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{ID: m.Tags["id"], Name: m.Name, Address: m.Addr.String(), Datacenter: m.Tags["dc"]}}
		switch {
		case !existing:
			set.SkipNodeUpdate = true // if the node has just registered itself, keep its more complete data
			ops = append(ops, set)
		case r.mayReplace(set.Node, &found.Nodes[0], currentChecks):
			// Mark the check critical first, which frees the name and invalidates the previous
			// node's sessions.
			ops = append(health(m.Name, Critical, outputFailed, currentChecks), set)
			currentChecks = nil
		default:
			ops = moved(m, found.Nodes[0])
		}
		ops = append(ops, consulService(m, server, found.Services)...)
		return append(ops, health(m.Name, Passing, outputAlive, currentChecks)...), nil
	case serf.StatusFailed:
		if !existing {
			return nil, nil
		}
		return health(m.Name, Critical, outputFailed, checks.Checks), nil
	case serf.StatusNone:
		// A pruned agent that still runs would register again, without a serfHealth check.
		if !failed(checks.Checks) {
			return nil, nil
		}
		fallthrough
	case serf.StatusLeft:
		if !existing {
			return nil, nil
		}
		if server {
			r.g.a.o.Log.Warn("server left gossip but is still a voter; keeping its node in the catalog as critical", "member", m.Name)
			return health(m.Name, Critical, outputFailed, checks.Checks), nil
		}
		r.g.a.o.Log.Info("member left; deregistering its node", "member", m.Name)
		return []catalog.Op{{Verb: catalog.NodeDelete, Node: &catalog.Node{Name: m.Name}}}, nil
	}
	return nil, nil
}

// moved returns the operation that gives a node the address of the agent that holds its name in
// gossip, or nil if the node has that address. The agent waits for this; see Agent.checkAddress.
func moved(m serf.Member, node catalog.Node) []catalog.Op {
	address := m.Tags[nodeAddressTag]
	if address == "" || address == node.Address || !strings.EqualFold(m.Tags["id"], node.ID) {
		return nil
	}
	node.Address, node.TaggedAddresses = address, nil // the agent adds its own
	return []catalog.Op{{Verb: catalog.NodeSet, Node: &node}}
}

// mayReplace reports whether member may replace node, which has the same name but a different ID.
// The IDs differ when an agent loses its data directory and returns with a new ID. The member may
// replace the node if the node has failed or if the member and the node have the same address. It
// also replaces a node that gossip has never seen fail, as after a restore, once a delay has passed.
func (r *reconciler) mayReplace(member, node *catalog.Node, checks []catalog.Check) bool {
	since, claimed := r.claims[member.Name]
	delete(r.claims, member.Name)
	if member.ID == "" || node.ID == "" || strings.EqualFold(member.ID, node.ID) {
		return false
	}
	now := r.g.a.o.Now()
	if !claimed {
		since = now
	}
	if member.Address == node.Address || now.Sub(since) >= supersedeAfter || failed(checks) {
		return true
	}
	r.begin()
	r.claims[member.Name], r.recheck = since, true
	return false
}

// failed reports whether checks has a critical serfHealth check.
func failed(checks []catalog.Check) bool {
	return slices.ContainsFunc(checks, func(c catalog.Check) bool { return c.ID == SerfHealth && c.Status == Critical })
}

// consulService returns the operations for the service "consul", which every server has. Raft
// decides who is a server, not the gossip tag.
func consulService(m serf.Member, server bool, existing []catalog.Service) []catalog.Op {
	i := slices.IndexFunc(existing, func(s catalog.Service) bool { return s.ID == ConsulService })
	port, err := strconv.Atoi(m.Tags["port"])
	if !server || m.Tags["role"] != "consul" || err != nil || port < 1 || port > 65535 {
		if i < 0 || existing[i].Name != ConsulService {
			return nil
		}
		return []catalog.Op{{Verb: catalog.ServiceDelete, Service: &catalog.Service{Node: m.Name, ID: ConsulService}}}
	}
	version, _, _ := strings.Cut(m.Tags["build"], ":")
	s := &catalog.Service{
		Node: m.Name, ID: ConsulService, Name: ConsulService, Port: port, Weights: catalog.Weights{Passing: 1, Warning: 1},
		Meta: map[string]string{
			"raft_version": m.Tags["raft_vsn"], "version": version, "serf_protocol_current": fmt.Sprint(m.ProtocolCur),
			"serf_protocol_min": fmt.Sprint(m.ProtocolMin), "serf_protocol_max": fmt.Sprint(m.ProtocolMax),
		},
	}
	if i >= 0 && sameService(s, &existing[i]) {
		return nil
	}
	return []catalog.Op{{Verb: catalog.ServiceSet, Service: s}}
}

// health returns the operations that set a node's serfHealth check, or nil if the catalog is
// already up to date.
func health(node, status, output string, existing []catalog.Check) []catalog.Op {
	return setHealth(catalog.Check{Node: node, Status: status, Output: output}, existing)
}

func setHealth(want catalog.Check, existing []catalog.Check) []catalog.Op {
	want.ID, want.Name = SerfHealth, serfHealthName
	for _, c := range existing {
		if c.ID == SerfHealth && c.Status == want.Status && c.Output == want.Output && c.Notes == want.Notes {
			return nil
		}
	}
	return []catalog.Op{{Verb: catalog.CheckSet, Check: &want}}
}

// reapNow is like reap, for the current members.
func (r *reconciler) reapNow(ctx context.Context) error {
	servers, err := r.servers(ctx)
	if err != nil {
		return err
	}
	return r.reap(ctx, withoutPreviousSpellings(r.g.serf.Members()), servers)
}

// reap handles the nodes that were once gossip members but are now missing; see Strays.
func (r *reconciler) reap(ctx context.Context, members []serf.Member, servers map[string]bool) error {
	type host struct{ id, address string }
	member, live := map[string]bool{}, map[host]bool{}
	for _, m := range members {
		member[ascii.Lower(m.Name)] = true
		if id := m.Tags["id"]; id != "" && m.Status == serf.StatusAlive {
			live[host{ascii.Lower(id), cmp.Or(m.Tags[nodeAddressTag], m.Addr.String())}] = true
		}
	}

	// A renamed node fails at once, which frees its ID for the new name in the next pass.
	renamed := func(n *catalog.Node) bool {
		if !live[host{ascii.Lower(n.ID), n.Address}] {
			return false
		}
		r.recheck = true
		return true
	}
	return r.strays.Sweep(ctx, Sweep{
		InCharge:   r.inCharge,
		Maintained: func(n *catalog.Node) bool { return member[ascii.Lower(n.Name)] },
		servers:    servers,
		renamed:    renamed,
	})
}
