package memberagent

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Each member that serves discovery publishes its node in a row. The leader, which need not serve
// discovery itself, keeps the serfHealth checks of those nodes, and deregisters the nodes of members
// that no longer exist.

const (
	// failAfter is how long a member must miss heartbeats until its node fails. The failure ends the
	// node's sessions, so it must outlast a restart.
	failAfter = 20 * time.Second
	// recheckEvery is how often the leader compares an unchanged contact with the catalog.
	recheckEvery = 10 * time.Second
	nodesTimeout = 10 * time.Second
)

// memberNode is the value of a row in caspace.MemberNodeRows.
type memberNode struct {
	ID     string `json:"id"`
	Name   string `json:"name"`
	Gossip bool   `json:"gossip,omitempty"`
}

func (n memberNode) is(other memberNode) bool {
	return strings.EqualFold(n.ID, other.ID) && strings.EqualFold(n.Name, other.Name)
}

// contact is what the leader knows about a member from Raft.
type contact uint8

const (
	contactUnknown contact = iota // the member has yet to respond to this leader
	contactAlive
	contactLost
)

func contactWith(id string, s *replica.Status) contact {
	i := slices.IndexFunc(s.Peers, func(p replica.PeerStatus) bool { return admintypes.HexID(p.ID) == id })
	switch {
	case id == admintypes.HexID(s.Leader):
		return contactAlive
	case i >= 0 && s.Peers[i].Silent >= failAfter:
		return contactLost
	case i >= 0 && s.Peers[i].Answered:
		return contactAlive
	}
	return contactUnknown
}

// nodeKeeper holds the state of Agent.KeepNodes.
type nodeKeeper struct {
	agreed   map[string]contact // by member ID, the contact with which the catalog agreed
	since    time.Time          // when agreed was last emptied
	examined uint64             // the index of the catalog's nodes at which all belonged to a row, or needed none
	failure  string             // the last error that was logged

	strays      *agent.Strays // used only by a member that does not gossip
	leaderless  time.Time     // since when this member has known no leader; zero if it knows one
	reconnected time.Time     // when this member last regained a leader after it was cut off
}

// KeepNodes publishes this member's node. On the leader, it also updates the nodes of all members.
// One goroutine must call it periodically.
func (d *Agent) KeepNodes(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	s, k := d.Raft(), &d.nodes
	if now := d.Env.Now(); !s.Self || now.Sub(k.since).Abs() >= recheckEvery {
		k.agreed, k.since = nil, now
	}
	if s.Leader == 0 || d.Core.FailedOver() {
		d.isDeputy.Store(false)
		if k.leaderless.IsZero() {
			k.leaderless = d.Env.Now()
		}
		return
	}

	err := d.updateDeputy(ctx, &s)
	if f := d.opened.Load(); f != nil {
		err = errors.Join(err, d.publishNode(ctx, d.ownNode(f.Agent().Node().ID)))
	} else if !d.Pending() {
		err = errors.Join(err, d.publishNode(ctx, memberNode{}))
	}
	if s.Self {
		err = errors.Join(err, d.updateNodes(ctx, &s))
	}
	if d.Config.Listen.Gossip == "" {
		err = errors.Join(err, d.sweepStrays(ctx, s.Self))
	}

	if err == nil || d.Life.Ctx.Err() != nil {
		k.failure = ""
	} else if err.Error() != k.failure {
		k.failure = err.Error()
		d.Log.Warn("failed to update the members' nodes in the catalog; retrying", "error", err)
	}
}

// readNodes returns the rows of the local state by member ID, and the feature level.
func (d *Agent) readNodes(ctx context.Context) (nodes map[string]memberNode, level uint32, err error) {
	rows, err := d.Core.Membership.InternalRows(ctx, mvcc.SpaceCA, caspace.Prefix(caspace.MemberNodeRows), true)
	nodes = map[string]memberNode{}
	for _, kv := range rows.KVs {
		var n memberNode
		err = errors.Join(err, json.Unmarshal(kv.Value, &n))
		nodes[strings.TrimPrefix(string(kv.Key), caspace.MemberNodeRows)] = n
	}
	return nodes, rows.Level, err
}

func (d *Agent) ownNode(id string) memberNode {
	return memberNode{id, d.Config.Name, d.Config.Listen.Gossip != ""}
}

// publishFirst publishes the member's node before the member accepts registrations, which would otherwise
// stay healthy if the member failed at once. After an error, KeepNodes tries again.
func (d *Agent) publishFirst(ctx context.Context, id string) {
	ctx, cancel := context.WithTimeout(ctx, nodesTimeout)
	defer cancel()
	if err := d.publishNode(ctx, d.ownNode(id)); err != nil {
		d.Log.Debug("failed to publish this member's node; retrying", "error", err)
	}
}

// publishNode updates this member's row, or deletes it if own is zero. It first deregisters a node that the
// member no longer has, because it was renamed or no longer serves discovery.
func (d *Agent) publishNode(ctx context.Context, own memberNode) error {
	self := admintypes.HexID(d.MemberID())
	nodes, _, err := d.readNodes(ctx)
	previous, published := nodes[self]
	if err != nil || previous == own {
		return err
	}
	if published && !previous.is(own) {
		if err := d.deregister(ctx, self, nodes); err != nil || own == (memberNode{}) {
			return err
		}
	}
	value, err := json.Marshal(own)
	if err == nil {
		_, err = d.Core.Put(ctx, member.Self, &state.Put{Space: mvcc.SpaceCA, Key: []byte(caspace.MemberNodeRows + self), Value: value})
	}
	return err
}

// updateNodes makes the catalog agree with the members and with the leader's contact to them.
func (d *Agent) updateNodes(ctx context.Context, s *replica.Status) error {
	nodes, level, err := d.readNodes(ctx)
	if err != nil || level < state.MemberHealthLevel {
		return err
	}
	members, err := d.Members(ctx) // after the rows, so that it has the member of every new row
	if err != nil {
		return err
	}
	var errs []error
	if d.nodes.agreed == nil {
		d.nodes.agreed = map[string]contact{}
		errs = append(errs, d.deregisterUnpublished(ctx))
	}
	for id := range nodes {
		switch c := contactWith(id, s); {
		case !slices.ContainsFunc(members, func(m state.Member) bool { return admintypes.HexID(m.ID) == id }):
			errs = append(errs, d.deregister(ctx, id, nodes))
		case c != contactUnknown && c != d.nodes.agreed[id]:
			agrees, err := d.updateHealth(ctx, id, nodes, c == contactAlive)
			if errs = append(errs, err); agrees {
				d.nodes.agreed[id] = c
			}
		}
	}
	return errors.Join(errs...)
}

// deregisterUnpublished deletes the nodes whose health came from Raft contact with a member that has
// no row. A Consul snapshot brings back such nodes, and their checks would never change.
func (d *Agent) deregisterUnpublished(ctx context.Context) error {
	found, err := d.lookup(ctx, catalog.QueryNodes, "")
	if err != nil || found.Index == d.nodes.examined {
		return err
	}
	rows, _, err := d.readNodes(ctx) // after the nodes, because a row precedes its node's check
	if err != nil {
		return err
	}
	published := map[string]bool{}
	for _, n := range rows {
		published[strings.ToLower(n.Name)] = true
	}
	for _, node := range found.Nodes {
		query := core.LookupRequest{Query: catalog.Query{Kind: catalog.QueryNodeChecks, Name: node.Name}, Serializable: true}
		checks, err := d.Core.Directory().Lookup(ctx, member.Self, query)
		if err != nil {
			return err
		}
		if !published[strings.ToLower(node.Name)] && agent.FromContact(checks.Checks) {
			if done, err := d.deleteNode(ctx, &node); !done {
				return err
			}
		}
	}
	d.nodes.examined = found.Index
	return nil
}

// updateHealth writes the serfHealth check of a member's node, unless gossip supplies it. It reports
// whether the catalog has that node, and agrees.
func (d *Agent) updateHealth(ctx context.Context, id string, nodes map[string]memberNode, alive bool) (agrees bool, err error) {
	n := nodes[id]
	found, err := d.lookup(ctx, catalog.QueryNode, n.Name)
	if err != nil || len(found.Nodes) == 0 {
		return !alive && err == nil, err
	}
	checks, err := d.lookup(ctx, catalog.QueryNodeChecks, n.Name)
	if err != nil {
		return false, err
	}
	holder := memberNode{ID: found.Nodes[0].ID, Name: n.Name}
	mayGossip := n.Gossip || !n.is(holder) // an agent may hold the name
	keptByGossip := mayGossip && d.Config.Listen.Gossip != "" && agent.FromGossip(checks.Checks)
	if keptByGossip || holder.ID != "" && hasNode(nodes, id, holder) {
		return true, nil
	}
	// A node with another ID, as from a Consul snapshot, fails. That frees its name for the member.
	ops := agent.ContactHealth(n.Name, alive && n.is(holder), checks.Checks)
	if len(ops) > 0 && !alive {
		d.Log.Warn("a member does not respond; its services are critical, and its sessions end", "node", n.Name)
	}
	done, err := d.write(ctx, ops)
	return done && (n.is(holder) || !alive), err
}

// hasNode reports whether a member other than except has published n.
func hasNode(nodes map[string]memberNode, except string, n memberNode) bool {
	for id, other := range nodes {
		if id != except && other.is(n) {
			return true
		}
	}
	return false
}

// deregister deletes a member's node with its services and sessions, and then the member's row.
func (d *Agent) deregister(ctx context.Context, id string, nodes map[string]memberNode) error {
	n := nodes[id]
	found, err := d.lookup(ctx, catalog.QueryNode, n.Name)
	if err != nil {
		return err
	}
	if len(found.Nodes) > 0 && strings.EqualFold(found.Nodes[0].ID, n.ID) && !hasNode(nodes, id, n) {
		if done, err := d.deleteNode(ctx, &found.Nodes[0]); !done {
			return err
		}
	}
	_, err = d.Core.Delete(ctx, member.Self, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(caspace.MemberNodeRows + id))})
	if err == nil {
		delete(nodes, id)
	}
	return err
}

func (d *Agent) deleteNode(ctx context.Context, node *catalog.Node) (done bool, err error) {
	if done, err = d.write(ctx, []catalog.Op{{Verb: catalog.NodeDeleteCAS, Node: node}}); done {
		d.Log.Info("deregistered a node that no longer belongs to a member", "node", node.Name)
	}
	return done, err
}

func (d *Agent) lookup(ctx context.Context, kind catalog.Kind, node string) (core.Answer, error) {
	return d.Core.Directory().Lookup(ctx, member.Self, core.LookupRequest{Query: catalog.Query{Kind: kind, Name: node}})
}

// write proposes ops, and reports whether they took effect. The catalog rejects them if their node
// has just changed.
func (d *Agent) write(ctx context.Context, ops []catalog.Op) (done bool, err error) {
	if len(ops) == 0 {
		return true, nil
	}
	outcome, err := d.Core.Directory().Discover(ctx, member.Self, ops)
	return err == nil && len(outcome.Failures) == 0, err
}
