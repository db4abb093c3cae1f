package node

import (
	"context"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Borrowed contains what a member gets from the Consul agent that runs it. The agent opens and closes these things.
type Borrowed struct {
	Data     *datadir.Dir
	Registry *authn.Registry
	Listener net.Listener    // the connections of other members, from the port that members and agents share; the member closes it
	Peer     *authn.Identity // of that port; nil: it has no TLS
	New      *NewMember      // the member to create; one that the directory still holds is set aside. nil: the existing member starts
	// Recover decides whether the existing member continues alone, before it runs. It may wait for other servers. It is required
	// under --force-new-cluster; otherwise nil means no.
	Recover func(context.Context, Survivor) (alone bool, err error)
}

// NewMember describes a member to create.
type NewMember struct {
	Cluster, Member uint64
	Voters          []uint64 // the initial voters of a new cluster; empty for a joining member
	Members         []state.Member
	Level           uint32 // feature level
}

// RandomID returns an id for a new cluster or member.
func (e Env) RandomID() (uint64, error) { return bootstrap.RandomID(e.Rand) }

func (m *NewMember) bootstrap() *bootstrap.Member {
	return &bootstrap.Member{Info: bootstrap.Info{Cluster: m.Cluster, Member: m.Member}, Voters: m.Voters, Members: m.Members, Level: m.Level}
}

// StartBorrowed starts a member that a Consul agent runs. Its clients connect through the agent.
func StartBorrowed(ctx context.Context, c *config.Config, env Env, b Borrowed) (*Node, error) {
	n := newNode(ctx, c, env, b.Registry)
	n.data, n.borrowed = b.Data, &b
	n.ids.peer = b.Peer
	return start(ctx, n)
}

// replaceFormer sets aside the member that the cluster has removed, so that a new one can be created.
func (n *Node) replaceFormer(context.Context) error {
	if n.borrowed.New == nil {
		return nil
	}
	return n.data.SetAsideMember(n.env.Now())
}

// refuseRemoved returns ErrRemoved if the member has applied its own removal before it stopped.
func (n *Node) refuseRemoved(context.Context) error {
	if n.Removed(n.MemberID()) {
		return ErrRemoved
	}
	return nil
}

// Removed reports whether the cluster has removed a member, according to this member's state.
func (n *Node) Removed(member uint64) bool { return n.core.Removed(member) }

// Last returns the position of the member's log.
func (n *Node) Last() replica.Position { return n.disk.store.Last() }

// Found adds a peer URL at which a member is tried, besides those in the list of members. The connection is authenticated as always.
func (n *Node) Found(member uint64, peerURL string) {
	n.contacts.update(member, func(c *contact) { c.found = peerURL })
}

// Core returns the member's core.
func (n *Node) Core() *core.Core { return n.core }

// Record returns the member's audit record.
func (n *Node) Record() *audit.Record { return n.record }

// ClusterID returns the id of the member's cluster.
func (n *Node) ClusterID() uint64 { return n.disk.store.Cluster() }

// MemberID returns the member's id.
func (n *Node) MemberID() uint64 { return n.disk.store.Member() }

// Leads reports whether the member leads its cluster.
func (n *Node) Leads() bool { return n.replica.Status().Self }

// Raft returns the status of the member's log.
func (n *Node) Raft() replica.Status { return n.replica.Status() }

// Metrics returns the member's own metrics, for the agent that serves them.
func (n *Node) Metrics() prometheus.Gatherer { return n.lent }

// lendMetrics registers the member's metrics for the agent that runs it: there is no API of etcd that would serve them.
func (n *Node) lendMetrics(context.Context) error {
	n.lent = prometheus.NewRegistry()
	return n.metrics.register(n.lent, memberNumbers{n.self, n.core, &n.needs})
}

// MemberNames returns the names of all members of the cluster, from this member's state.
func (n *Node) MemberNames(ctx context.Context) ([]string, error) { return memberNames(ctx, n.core) }

func memberNames(ctx context.Context, c *core.Core) (out []string, err error) {
	members, err := c.Membership.Members(ctx, system, false)
	for _, m := range members {
		out = append(out, m.Name)
	}
	return out, err
}

// NoteRefusal records a handshake that one of the borrowed gates has refused.
func (n *Node) NoteRefusal(r authn.Refusal) { n.refusals.add(r) }
