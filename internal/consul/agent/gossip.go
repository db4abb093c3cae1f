package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
)

const (
	persistInterval = 5 * time.Second // how often changed members are persisted
	maxEventSize    = 1024            // maximum encoded size of a user event, including name, filters and payload
	eventPrefix     = "event:"        // prefix of user event names in serf
	reconnectLimit  = 72 * time.Hour  // how long the agent tries to reach a failed member

	// nodeAddressTag is the gossip tag with the node's address in the catalog. Earlier releases omit it.
	nodeAddressTag = "node_addr"
)

// gossip manages this agent's membership in the gossip pool. serf starts its own goroutines, and
// run shuts them down.
type gossip struct {
	a              *Agent
	o              GossipOptions
	serf           *serf.Serf
	stage          *gossipStage
	queried        chan struct{} // see KeysQueried
	rekeyed        chan struct{} // signals that the agent has received a key that it had missed
	log            *serfLog
	events         chan serf.Event
	changedMembers sync.Map      // its keys are the names of the members that reconcile has yet to look at
	membersChanged chan struct{} // wakes reconcile; capacity 1
	nameConflict   atomic.Bool   // another agent may use the same node name; cleared when the catalog accepts this agent
	conflictLogged sync.Once
	twin           atomic.Bool // gossip has shown this agent's name and ID at another address
	ids            nodeIDs
	leaving        atomic.Bool // see leaveFilter

	poolChanged chan struct{} // wakes reconnect; capacity 1
	stranded    atomic.Bool   // see strand
	greet       atomic.Bool   // see GreetServers

	storedMembers []string
	storedServers []string
	failedAt      sync.Map // maps the name of a failed member to the time.Time of its failure

	keysMu sync.Mutex // serializes changes of stage, and is acquired before its lock
}

// newGossip opens the gossip listeners and starts serf.
func newGossip(a *Agent, o GossipOptions) (*gossip, error) {
	if o.Port == 0 && o.Advertise != "" && o.Advertise != o.Bind {
		return nil, errors.New("cannot advertise a different address when gossip listens on a random port")
	}
	g := &gossip{a: a, o: o, events: make(chan serf.Event, 512), membersChanged: make(chan struct{}, 1)}
	g.queried, g.rekeyed, g.poolChanged = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	g.o.RetryInterval = cmp.Or(o.RetryInterval, defaultRetryInterval)
	config := serf.DefaultConfig()
	config.Init()
	config.NodeName = a.o.Node.Name
	config.Tags = maps.Clone(o.Tags)
	if config.Tags["id"] != "" {
		config.Tags[nodeAddressTag] = a.o.Node.Address
	}
	config.EventCh = g.events
	g.log = &serfLog{log: a.o.Log}
	config.LogOutput = g.log
	config.ReconnectTimeout = reconnectLimit
	config.MinQueueDepth = 4096
	config.QueueDepthWarning = 1_000_000
	config.EnableNameConflictResolution = false // on a name conflict, the first agent keeps the name
	config.DisableCoordinates = true
	config.UserEventSizeLimit = maxEventSize
	config.Merge = g
	config.MetricLabels = []metrics.Label{{Name: "network", Value: "lan"}} // as in Consul
	m := config.MemberlistConfig
	m.MetricLabels, m.Label = config.MetricLabels, o.Pool
	m.LogOutput = config.LogOutput
	m.BindAddr, m.BindPort = o.Bind, o.Port
	m.AdvertiseAddr, m.AdvertisePort = o.Advertise, o.Port
	m.TCPTimeout = 5 * time.Second
	m.DeadNodeReclaimTime = 30 * time.Second // lets an agent reclaim its name from a new address
	if o.quick {
		shortenTimeouts(config)
	}
	if o.noReconnect {
		config.ReconnectInterval = reconnectLimit
	}
	if err := g.openKeyring(); err != nil {
		return nil, err
	}
	m.Keyring, m.GossipVerifyIncoming, m.GossipVerifyOutgoing = g.stage.ring, false, false
	transport, err := listenGossip(m, g.acceptQueries, g.stage)
	if err == nil {
		if g.serf, err = serf.Create(config); err != nil {
			err = errors.Join(err, m.Transport.Shutdown())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("failed to start gossip on %s: %w", net.JoinHostPort(o.Bind, strconv.Itoa(o.Port)), err)
	}
	// memberlist does not use the delegate again until it has received a message or joined a pool.
	m.Delegate = leaveFilter{queryFilter{m.Delegate, g.stage}, &g.leaving}
	transport.open.Store(true)
	return g, nil
}

// shortenTimeouts sets short timeouts for tests that run on a single host. A suspect still has five
// seconds to respond, because a busy machine delays probes.
func shortenTimeouts(c *serf.Config) {
	m := c.MemberlistConfig
	m.ProbeInterval, m.ProbeTimeout, m.SuspicionMult, m.SuspicionMaxTimeoutMult = 100*time.Millisecond, 50*time.Millisecond, 50, 1
	m.DeadNodeReclaimTime = 100 * time.Millisecond
	m.GossipInterval, m.PushPullInterval, m.TCPTimeout = 10*time.Millisecond, time.Second, time.Second
	c.LeavePropagateDelay, c.ReapInterval, c.ReconnectInterval = 50*time.Millisecond, 100*time.Millisecond, 200*time.Millisecond
	c.QueryTimeoutMult = 100
}

// run handles serf events until ctx is done, then shuts serf down.
func (g *gossip) run(ctx context.Context) {
	var joining, work sync.WaitGroup
	joining.Go(func() { g.join(ctx) })
	work.Go(func() { g.reconcile(ctx) })
	work.Go(func() { g.joinAfterRekey(ctx) })
	work.Go(func() { g.reconnect(ctx) })
	g.serve(ctx)
	joining.Wait()
	g.persistState()
	_ = g.serf.Shutdown() // never fails
	g.log.off.Store(true)
	work.Wait()
}

func (g *gossip) serve(ctx context.Context) {
	t := time.NewTicker(persistInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-g.events:
			g.handleEvent(e)
		case <-t.C:
			g.persistState()
		}
	}
}

func (g *gossip) handleEvent(e serf.Event) {
	switch e := e.(type) {
	case serf.UserEvent:
		if e.Name != announcementName {
			g.a.receive(e.Name, uint64(e.LTime), e.Payload)
		} else if g.o.OnAnnouncement != nil {
			g.o.OnAnnouncement(string(e.Payload))
		}
	case serf.MemberEvent:
		for _, m := range e.Members {
			if g.a.o.IsLeader != nil {
				g.changedMembers.Store(m.Name, nil)
			}
			g.ids.update(m, e.Type == serf.EventMemberReap || m.Status == serf.StatusLeft)
			switch e.Type {
			case serf.EventMemberFailed:
				g.failedAt.Store(m.Name, g.a.o.Now())
			case serf.EventMemberJoin, serf.EventMemberReap:
				g.failedAt.Delete(m.Name)
			default: // after force-leave, memberlist still regards the member as failed
			}
		}
		wait.Signal(g.poolChanged)
		if e.Type == serf.EventMemberJoin { // the new member may be the first reachable server
			g.a.wake()
			if slices.ContainsFunc(e.Members, isServer) {
				g.persistState() // the agent may crash or leave before the next tick
			}
		}
		wait.Signal(g.membersChanged)
	}
}

// join retries the RetryJoin addresses until an agent responds. Previously known members are tried
// only if no configured address responds. Contacting previously known members first could merge two
// clusters if the agent has been moved between clusters.
func (g *gossip) join(ctx context.Context) {
	retries, attempted := len(g.o.RetryJoin) > 0 || g.o.AutoJoin != nil, g.o.OnFirstJoinAttempt
	for first := true; ctx.Err() == nil; first = false {
		addresses, complete := g.joinAddresses(ctx)
		joined, err := g.serf.Join(addresses, true)
		if joined == 0 && retries {
			g.a.o.Log.Warn("no agent could be joined; retrying", "addresses", addresses, "error", err)
		}
		if first && joined == 0 {
			g.joinStored(ctx, layout.GossipMembers)
			g.strand()
		}
		// A failed lookup does not show that there is no cluster, so it must not lead to a bootstrap.
		if attempted != nil && (complete || joined > 0 || g.serf.NumNodes() > 1) {
			attempted()
			attempted = nil
		}
		if joined > 0 { // the configured addresses may belong to another cluster than the stored ones
			g.stranded.Store(false)
		}
		if joined > 0 || !retries {
			return
		}
		wait.For(ctx, g.o.RetryInterval)
	}
}

// joinAddresses returns the addresses for one join attempt, and whether every lookup has succeeded.
func (g *gossip) joinAddresses(ctx context.Context) (addresses []string, complete bool) {
	if g.o.AutoJoin == nil {
		return g.o.RetryJoin, true
	}
	found, err := g.o.AutoJoin(ctx)
	if err != nil && ctx.Err() == nil {
		g.a.o.Log.Warn("cloud auto-join failed", "error", err)
	}
	return slices.Concat(g.o.RetryJoin, found), err == nil
}

// joinStored contacts the addresses in a stored document until one of them responds.
func (g *gossip) joinStored(ctx context.Context, document string) {
	var before []string
	if _, err := g.a.loadDocument(document, &before); err != nil {
		g.a.o.Log.Warn("failed to load the gossip members of the previous run", "error", err)
	}
	for _, address := range before {
		if ctx.Err() != nil {
			return
		}
		if _, err := g.serf.Join([]string{address}, true); err == nil {
			return
		}
	}
}

// rememberServers persists the RPC addresses of the live servers. It keeps earlier addresses while
// there is room, because the servers disappear one by one when this agent is cut off.
func (g *gossip) rememberServers() {
	const limit = 8
	err := g.changeKeys(func(k *storedKeyring, _ *GossipLevel) error {
		var live []string
		for _, m := range g.serf.Members() {
			if m.Status == serf.StatusAlive && m.Tags["role"] == "consul" && m.Name != g.a.o.Node.Name && len(k.Keys) > 0 {
				live = append(live, net.JoinHostPort(m.Addr.String(), m.Tags["port"]))
			}
		}
		slices.Sort(live)
		for _, earlier := range k.Servers {
			if !slices.Contains(live, earlier) {
				live = append(live, earlier)
			}
		}
		k.Servers = live[:min(len(live), limit)]
		return nil
	})
	if err != nil {
		g.a.o.Log.Error("failed to persist the addresses of the servers", "error", err)
	}
}

// joinAfterRekey joins the pool whenever the agent has received a key that it had missed.
func (g *gossip) joinAfterRekey(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.rekeyed:
		}
		addresses, _ := g.joinAddresses(ctx)
		if joined, _ := g.serf.Join(addresses, true); joined == 0 {
			g.joinStored(ctx, layout.GossipMembers)
		}
	}
}

// persistState persists the servers and members if they have changed.
func (g *gossip) persistState() {
	g.rememberServers()
	if g.serf.State() != serf.SerfAlive {
		return
	}
	g.persistServers()
	addresses := []string{}
	for _, m := range g.serf.Members() {
		if m.Status == serf.StatusAlive && m.Name != g.a.o.Node.Name && len(addresses) < 32 {
			addresses = append(addresses, addressOf(m))
		}
	}
	slices.Sort(addresses)
	if len(addresses) == 0 || slices.Equal(addresses, g.storedMembers) {
		return // with no other live members, keep the previous list, as they may return
	}
	if err := g.a.save(layout.GossipMembers, addresses); err != nil {
		g.a.o.Log.Error("failed to persist the gossip members", "error", err)
		return
	}
	g.storedMembers = addresses
}

// NotifyMerge rejects members that do not belong to this cluster. serf calls it before accepting
// new members.
func (g *gossip) NotifyMerge(members []*serf.Member) error {
	own := g.o.Tags
	for _, m := range members {
		if dc := own["dc"]; dc != "" && m.Tags["dc"] != dc {
			//lint:ignore ST1005 Consul's text
			return fmt.Errorf("Member '%s' part of wrong datacenter '%s'", m.Name, m.Tags["dc"])
		}
		if cluster := own["cluster"]; cluster != "" && m.Tags["cluster"] != "" && m.Tags["cluster"] != cluster {
			//lint:ignore ST1005 Consul's text
			return fmt.Errorf("Member '%s' part of another cluster", m.Name)
		}
		id := own["id"]
		if m.Name != g.a.o.Node.Name && id != "" && m.Tags["id"] == id && m.Status != serf.StatusLeft { // a member that has left may have changed its name
			//lint:ignore ST1005 Consul's text
			return fmt.Errorf("Member '%s' has conflicting node ID '%s' with this agent's ID", m.Name, id)
		}
		// A longer list comes from a member that may have admitted a clone. Each of its elements is
		// presented again on its own.
		if other := g.ids.holder(m); other != "" && len(members) == 1 && m.Status != serf.StatusLeft {
			//lint:ignore ST1005 Consul's text
			return fmt.Errorf("Member '%s' has conflicting node ID '%s' with member '%s'", m.Name, m.Tags["id"], other)
		}
	}
	for _, m := range members {
		if g.o.OnMember != nil {
			g.o.OnMember(toMember(*m))
		}
		g.checkName(m, len(members) == 1) // the list from a join also includes suspected and failed members
	}
	return nil
}

// checkName records a conflict if m is a different agent with the same node name, and logs it if m
// is known to be alive. A conflict typically occurs when two agents on one host use the default name.
func (g *gossip) checkName(m *serf.Member, alive bool) {
	id := g.o.Tags["id"]
	if m.Name != g.a.o.Node.Name || id == "" || m.Tags["id"] == "" || m.Status == serf.StatusLeft {
		return
	}
	if m.Tags["id"] == id { // this agent, an earlier run at another address, or a clone
		if cmp.Or(m.Tags[nodeAddressTag], m.Addr.String()) != g.a.o.Node.Address {
			g.twin.Store(true)
			g.nameConflict.Store(true)
		}
		return
	}
	if g.nameConflict.Store(true); !alive {
		return
	}
	g.conflictLogged.Do(func() {
		g.a.o.Log.Error("node name conflict with another agent; the agent that joined first keeps the name", "name", m.Name, "other", addressOf(*m),
			"hint", "node names must be unique in a cluster; start the second agent with a different -node (node_name)")
	})
}

// leave announces to the other members that this agent is leaving. leave is a no-op if another
// agent has the same name. Members are identified by name, so the announcement would remove the
// other agent's node, services and sessions from the catalog.
func (g *gossip) leave() error {
	if g.nameConflict.Load() {
		g.a.o.Log.Warn("leaving without an announcement, because another agent may have the same node name")
		return nil
	}
	g.leaving.Store(true)
	return g.serf.Leave()
}

// leaveFilter withholds serf's state once the agent is leaving. That state shows the announcement of the
// leave as a join. A member that received it first would ignore the announcement, and report a failure.
type leaveFilter struct {
	memberlist.Delegate
	leaving *atomic.Bool
}

func (f leaveFilter) LocalState(join bool) []byte {
	if state := f.Delegate.LocalState(join); !f.leaving.Load() { // the leave may have begun meanwhile
		return state
	}
	return nil
}

func toMember(m serf.Member) consultypes.Member {
	return consultypes.Member{
		Name: m.Name, Addr: m.Addr.String(), Port: m.Port, Tags: m.Tags, Status: int(m.Status),
		ProtocolMin: m.ProtocolMin, ProtocolMax: m.ProtocolMax, ProtocolCur: m.ProtocolCur,
		DelegateMin: m.DelegateMin, DelegateMax: m.DelegateMax, DelegateCur: m.DelegateCur,
	}
}
