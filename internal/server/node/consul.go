package node

import (
	"context"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/health"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/store/replica"
)

// AgentResources holds the resources that a Consul agent provides to the member that it runs. The
// agent opens and closes them.
type AgentResources struct {
	Data     *datadir.Dir
	Registry *authn.Registry
	Listener net.Listener      // peer connections from the port shared with agents; closed by the member
	Peer     *authn.Identity   // TLS identity of that port, or nil without TLS
	Enrolled *authn.Enrolled   // identity of that port after a migration to TLS, or nil
	New      *bootstrap.Member // member to create, setting aside any existing member; nil starts the existing member
	// Recover decides, before the existing member runs, whether the member continues as a
	// single-member cluster. The function may block while waiting for other servers. Recover is
	// required with --force-new-cluster. Without that flag, Recover may be nil, in which case the
	// member starts normally.
	Recover func(context.Context, joining.Survivor) (alone bool, err error)

	// The member's status includes these facts about the agent.
	HTTPS            *authn.Identity // nil without an HTTPS port
	InsecureSettings func() []string
	OtherCluster     func() *fault.Error // see health.ConsulMode
}

// refuseRemoved returns ErrRemoved if the member applied its own removal before it stopped.
func (n *Node) refuseRemoved(context.Context) error {
	if n.Removed(n.MemberID()) {
		return ErrRemoved
	}
	return nil
}

// Removed reports whether the cluster has removed a member, according to this member's state.
func (n *Node) Removed(member uint64) bool { return n.Core.Removed(member) }

// Last returns the position of the last entry in the member's Raft log.
func (n *Node) Last() replica.Position { return n.Store.Last() }

// AddPeerURL records a peer URL to try for a member in addition to its URLs in the member list.
// Connections to the added URL are authenticated as usual.
func (n *Node) AddPeerURL(member uint64, peerURL string) {
	n.addresses.SetFound(member, peerURL)
}

// Reconnect replaces the connections to other members that outdated reports, without failing a
// request.
func (n *Node) Reconnect(outdated func(net.Conn) bool) { n.Replica.Reconnect(outdated) }

// Raft returns the member's Raft status.
func (n *Node) Raft() replica.Status { return n.Replica.Status() }

func (n *Node) openConsulLog(ctx context.Context) error {
	a := n.agent
	n.Data, n.TLS.Peer, n.TLS.Enrolled, n.recovery.Recover = a.Data, a.Peer, a.Enrolled, a.Recover
	n.onClose(n.closeLog)
	if a.New != nil {
		if err := n.Data.SetAsideMember(n.Env.Now()); err != nil {
			return err
		}
	}
	return joining.Open(ctx, n.Disk, func(context.Context) (*bootstrap.Member, error) { return a.New, nil })
}

// openConsulServices takes over the agent's peer connections, and creates the services that the
// agent serves.
func (n *Node) openConsulServices(context.Context) error {
	n.peers.Joint = listeners.Join([]net.Listener{n.agent.Listener})
	n.onClose(n.peers.Close)
	b := n.backupOptions()
	b.AuthHint = "use a client certificate (tls.https with verify_incoming), or a unix socket of a server's HTTP API (addresses.http) with --endpoints unix:///PATH"
	n.Backups, n.kmsKeys, n.metrics = backup.New(b), kmskeys.New(n.kmsOptions()), prometheus.NewRegistry()
	n.TLS.Discovery, n.Health.Mode = n.agent.HTTPS, health.ConsulMode(n.agent.OtherCluster)
	n.Health.InsecureSettings = n.agent.InsecureSettings
	n.background(n.runBackups)
	return n.Health.Register(n.metrics)
}

// Metrics returns the member's metrics, which the Consul agent serves.
func (n *Node) Metrics() prometheus.Gatherer { return n.metrics }
