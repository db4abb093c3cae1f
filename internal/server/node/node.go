package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/auditexport"
	"holdfast.dev/holdfast/internal/server/deployment"
	"holdfast.dev/holdfast/internal/server/diagnostics"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/health"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/memberagent"
	"holdfast.dev/holdfast/internal/server/membercert"
	"holdfast.dev/holdfast/internal/server/memberkeys"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Node is a running member. It opens the components, and gives each part those that it uses.
type Node struct {
	*member.Member
	Health     *health.Monitor
	addresses  *joining.Addresses
	peers      *member.Peers
	clients    *clientSide
	metrics    *prometheus.Registry
	exports    *auditexport.Exporter
	kmsKeys    *kmskeys.Keys
	keys       memberkeys.Keys
	Succession failover.Succession
	recovery   joining.ForcedStart
	listed     *deployment.Host
	offline    *config.Config // the caller's configuration, if the host had no address at the start

	Diagnostics diagnostics.Collector

	// Only some modes have these components.
	agent      AgentResources
	etcd       *joining.EtcdDir
	encryption *memberkeys.Encryption
	pki        *membercert.Certificates
	secret     *memberkeys.Secret
	Renewal    *membercert.Renewal
	host       *hostadmin.Host
	agents     *memberagent.Agent
	admin      *adminapi.API

	// The parts add to these fields while they open.
	prepare      func(context.Context) error // see joining.Startup.Prepare
	stateOptions state.Options
	closeExpired bool           // close a connection when its certificate expires
	warnings     []string       // insecure settings
	starters     []func()       // called in order once all parts are open
	closers      []func() error // called in reverse order

	done  chan struct{}
	fault error // why the member stopped; valid once done is closed
}

// ErrRemoved is returned by Wait if the cluster has removed this member.
var ErrRemoved = replica.ErrRemoved

// Start opens a member and runs it. Start returns once the member's listeners are open. The Ready
// channel is closed when the member is ready to serve. Canceling ctx affects only the startup.
func Start(ctx context.Context, c *config.Config, env member.Env) (*Node, error) {
	given, offline := c, !c.Cluster.Listed() && member.LacksAddress(c)
	if c.Cluster.Listed() || offline {
		c = new(*c) // the next start derives the addresses again
	}
	if !c.Cluster.Listed() { // otherwise package deployment derives them
		member.DeriveServer(c)
	}
	n := newNode(member.New(ctx, c, env, authn.NewRegistry()))
	if offline {
		n.offline = given
	}
	if c.Mode == config.ModeEtcd {
		return n.start(ctx, n.etcdParts())
	}
	return n.start(ctx, n.serverParts())
}

// RestartWithAddress stops the member with member.ErrStartAgain when its host gets its first address,
// for example from a slow DHCP server. The member would otherwise stay in the member list at
// 127.0.0.1. The method returns when the member stops, or at once if the host already had an address.
func (n *Node) RestartWithAddress() {
	if n.offline == nil {
		return
	}
	n.Life.Every(member.ClockPeriod, func(context.Context) {
		if !member.LacksAddress(n.offline) {
			n.Log.Info("this host now has a network address; restarting the member to advertise it")
			n.Life.Cancel(member.ErrStartAgain)
		}
	})
}

// StartInAgent starts a member that a Consul agent runs. Its clients connect through the agent.
func StartInAgent(ctx context.Context, c *config.Config, env member.Env, a AgentResources) (*Node, error) {
	n := newNode(member.New(ctx, c, env, a.Registry))
	n.agent = a
	return n.start(ctx, n.consulParts())
}

// newNode creates the parts that the lists in modes.go refer to. They receive the components that are
// not open yet from the part that opens them.
func newNode(m *member.Member) *Node {
	r := m.Runtime()
	n := &Node{
		Member: m, Health: health.NewMonitor(r), peers: &member.Peers{Life: m.Life}, closeExpired: m.Config.TLS.CloseExpired, done: make(chan struct{}),
		addresses: &joining.Addresses{Runtime: r, Disk: m.Disk, Dialer: m.Dialer},
		recovery:  joining.ForcedStart{Runtime: r, Disk: m.Disk, Dialer: m.Dialer},
		listed:    &deployment.Host{Runtime: r, Disk: m.Disk, Creator: m.Creator, Binder: m.Binder},
	}
	n.clients = &clientSide{Runtime: r, listed: n.listed, opened: make(chan struct{})}
	n.addresses.Listed = n.listed.Locate
	n.Health.Addresses, n.Health.InsecureSettings = n.addresses, n.insecureSettings
	n.Health.LeftBehind = &joining.LeftBehind{Runtime: r, Disk: m.Disk, Dialer: m.Dialer}
	return n
}

func (n *Node) start(ctx context.Context, parts []part) (*Node, error) {
	if err := n.openOrEnd(ctx, parts); err != nil {
		if errors.Is(err, errStuck) {
			return nil, member.Advise(err)
		}
		n.Life.Cancel(err)
		return nil, errors.Join(member.Advise(member.AdviseOverlaid(n.Data, n.Data.AdviseAccess(err))), n.closeParts())
	}
	if n.Env.Started != nil {
		n.Env.Started(n.Life, n.Replica)
	}
	n.run()
	return n, nil
}

// errStuck means that opening the member hung after a fatal error, so nothing can be closed.
var errStuck = errors.New("timed out opening the data directory after a fatal error")

// openOrEnd opens parts. The storage engine can hang after some errors, such as a full disk while
// it writes its manifest. In that case openOrEnd returns errStuck so that the process can exit.
func (n *Node) openOrEnd(ctx context.Context, parts []part) error {
	opened := make(chan error, 1)
	go func() { opened <- openParts(ctx, parts) }()
	select {
	case err := <-opened:
		return err
	case <-n.Life.Ctx.Done():
	}
	select {
	case err := <-opened:
		return cmp.Or(err, context.Cause(n.Life.Ctx))
	case <-time.After(faultCloseTimeout):
		return fmt.Errorf("%w: %w", errStuck, context.Cause(n.Life.Ctx))
	}
}

// Ready returns a channel that is closed when the member has joined its cluster and is serving.
func (n *Node) Ready() <-chan struct{} { return n.Life.Ready }

// Done returns a channel that is closed when the member has stopped. Wait returns the reason.
func (n *Node) Done() <-chan struct{} { return n.done }

// Stopping returns a channel that is closed when the member begins to stop for any reason. Done
// follows, unless the shutdown hangs on a failing disk.
func (n *Node) Stopping() <-chan struct{} { return n.Life.Ctx.Done() }

// Wait blocks until the member has stopped. Wait returns nil after Stop, and otherwise ErrRemoved
// or the error that stopped the member.
func (n *Node) Wait() error {
	<-n.done
	return n.fault
}

// Status returns the member's status. Status requires the same permission as etcd's Status RPC.
func (n *Node) Status(ctx context.Context, who policy.Principal) (*admintypes.Status, error) {
	return n.Health.Status(ctx, who)
}

// AdminKeys describes the unencrypted admin keys on the host of a member of `holdfast server`.
func (n *Node) AdminKeys() []admintypes.StatusNeed { return n.host.KeyAdvice() }

// CheckWritable waits until the member is serving and then commits a test write. Alarms and
// read-only mode reject the test write like any client write. The condition of the test write is
// always false, so the write changes neither a key nor the revision.
func (n *Node) CheckWritable(ctx context.Context) error {
	poll := time.NewTicker(member.ClockPeriod / 10)
	defer poll.Stop()
	for ready := n.Ready(); ready != nil || n.agents.Pending(); {
		select {
		case <-ready:
			ready = nil
		case <-poll.C:
		case <-n.Stopping():
			return member.Advise(context.Cause(n.Life.Ctx))
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	key := []byte("holdfast")
	_, err := n.Core.Txn(ctx, member.Self, &state.Txn{
		Space:   mvcc.SpaceEtcd,
		Compare: []state.Compare{{Span: storage.KeySpan(key), Target: state.CompareVersion, Result: state.CompareLess}},
		Success: []state.Op{{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: key}}},
	}, false)
	return err
}
