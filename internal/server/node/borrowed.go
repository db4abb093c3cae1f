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

// AgentResources holds the resources that a Consul agent provides to the member that it runs. The
// agent opens and closes them.
type AgentResources struct {
	Data     *datadir.Dir
	Registry *authn.Registry
	Listener net.Listener    // peer connections from the port shared with agents; closed by the member
	Peer     *authn.Identity // TLS identity of that port, or nil without TLS
	Enrolled *authn.Enrolled // identity of that port after a migration to TLS, or nil
	New      *NewMember      // member to create, setting aside any existing member; nil starts the existing member
	// Recover decides, before the existing member runs, whether the member continues as a
	// single-member cluster. The function may block while waiting for other servers. Recover is
	// required with --force-new-cluster. Without that flag, Recover may be nil, in which case the
	// member starts normally.
	Recover func(context.Context, Survivor) (alone bool, err error)
}

// NewMember describes a member to create.
type NewMember struct {
	Cluster, Member uint64
	Voters          []uint64 // the initial voters of a new cluster; empty for a joining member
	Members         []state.Member
	Level           uint32 // feature level
}

// RandomID returns a random ID for a new cluster or member.
func (e Env) RandomID() (uint64, error) { return bootstrap.RandomID(e.Rand) }

func (m *NewMember) bootstrap() *bootstrap.Member {
	return &bootstrap.Member{Info: bootstrap.Info{Cluster: m.Cluster, Member: m.Member}, Voters: m.Voters, Members: m.Members, Level: m.Level}
}

// StartInAgent starts a member that a Consul agent runs. Its clients connect through the agent.
func StartInAgent(ctx context.Context, c *config.Config, env Env, b AgentResources) (*Node, error) {
	n := newNode(ctx, c, env, b.Registry)
	n.data, n.agentResources = b.Data, &b
	n.ids.peer = b.Peer
	return start(ctx, n)
}

// setAsideRemovedMember sets aside the data of a member that the cluster has removed, so that a new
// member can be created.
func (n *Node) setAsideRemovedMember(context.Context) error {
	if n.agentResources.New == nil {
		return nil
	}
	return n.data.SetAsideMember(n.env.Now())
}

// refuseRemoved returns ErrRemoved if the member applied its own removal before it stopped.
func (n *Node) refuseRemoved(context.Context) error {
	if n.Removed(n.MemberID()) {
		return ErrRemoved
	}
	return nil
}

// Removed reports whether the cluster has removed a member, according to this member's state.
func (n *Node) Removed(member uint64) bool { return n.core.Removed(member) }

// Last returns the position of the last entry in the member's Raft log.
func (n *Node) Last() replica.Position { return n.disk.store.Last() }

// AddPeerURL records a peer URL to try for a member in addition to its URLs in the member list.
// Connections to the added URL are authenticated as usual.
func (n *Node) AddPeerURL(member uint64, peerURL string) {
	n.contacts.update(member, func(c *contact) { c.found = peerURL })
}

// Reconnect replaces the connections to other members that outdated reports, without failing a
// request.
func (n *Node) Reconnect(outdated func(net.Conn) bool) { n.replica.Reconnect(outdated) }

// Core returns the member's core.
func (n *Node) Core() *core.Core { return n.core }

// Record returns the member's audit log.
func (n *Node) Record() *audit.Record { return n.record }

// ClusterID returns the ID of the member's cluster.
func (n *Node) ClusterID() uint64 { return n.disk.store.Cluster() }

// MemberID returns the member's ID.
func (n *Node) MemberID() uint64 { return n.disk.store.Member() }

// IsLeader reports whether the member is the leader.
func (n *Node) IsLeader() bool { return n.replica.Status().Self }

// Raft returns the member's Raft status.
func (n *Node) Raft() replica.Status { return n.replica.Status() }

// Metrics returns the member's metrics, which the Consul agent serves.
func (n *Node) Metrics() prometheus.Gatherer { return n.agentMetrics }

// registerAgentMetrics registers the member's metrics for the Consul agent to serve, since this
// member has no etcd API.
func (n *Node) registerAgentMetrics(context.Context) error {
	n.agentMetrics = prometheus.NewRegistry()
	return n.metrics.register(n.agentMetrics, memberCollector{n.self, n.core, &n.needs})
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

// NoteRefusal records a handshake that one of the agent's listeners rejected.
func (n *Node) NoteRefusal(r authn.Refusal) { n.refusals.add(r) }
