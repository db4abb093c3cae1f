package agent

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	metrics "github.com/hashicorp/go-metrics"
	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"holdfast.dev/holdfast/internal/base/fault"
)

const (
	membersName = "agent-gossip-members"
	keysName    = "agent-gossip-keys"

	persistInterval = 5 * time.Second // how often changed members and keys are persisted
	maxEventSize    = 1024            // maximum encoded size of a user event, including name, filters and payload
	eventPrefix     = "event:"        // prefix of user event names in serf
	reconnectLimit  = 72 * time.Hour  // how long the agent tries to reach a failed member
)

// gossip manages this agent's membership in the gossip pool. serf starts its own goroutines, and
// run shuts them down.
type gossip struct {
	a              *Agent
	o              GossipOptions
	serf           *serf.Serf
	ring           *memberlist.Keyring // serf's keyring; see keys
	stage          *gossipStage        // nil if the configuration always requires encryption
	log            *serfLog
	events         chan serf.Event
	changedMembers chan []string // names of members that changed, for reconcile
	nameConflict   atomic.Bool   // another agent uses the same node name; cleared when the catalog accepts this agent

	configured    string // hash of the key configured at this or an earlier startup
	storedMembers []string

	keysMu        sync.Mutex
	storedKeys    [][]byte // most recently persisted keys
	persistFailed bool     // the last attempt to persist the keys failed
}

// storedKeyring is the persisted form of the keyring.
type storedKeyring struct {
	Configured string   // hex SHA-256 of the configured key at the time the keyring was saved
	Keys       [][]byte // primary key first
	Learned    bool     `json:",omitempty"` // the keys came from a migration to TLS
}

// ParseGossipKey decodes the "encrypt" configuration value, which must be 16, 24 or 32 bytes in
// base64.
func ParseGossipKey(text string) ([]byte, error) {
	key, err := base64.StdEncoding.DecodeString(text)
	if err == nil {
		err = memberlist.ValidateKey(key)
	}
	if err != nil { // do not expose err, which may contain part of the key
		return nil, &Error{Kind: fault.Invalid, Text: "Invalid gossip encryption key: it must be 16, 24 or 32 bytes in base64", Hint: "generate a key with: openssl rand -base64 32"}
	}
	return key, nil
}

// newGossip opens the gossip listeners and starts serf.
func newGossip(a *Agent, o GossipOptions) (*gossip, error) {
	if o.Port == 0 && o.Advertise != "" && o.AdvertisePort == 0 && o.Advertise != o.Bind {
		return nil, errors.New("cannot advertise a different address when gossip listens on a random port")
	}
	g := &gossip{a: a, o: o, events: make(chan serf.Event, 512), changedMembers: make(chan []string, 512)}
	if o.RetryInterval == 0 {
		g.o.RetryInterval = defaultRetryInterval
	}
	config := serf.DefaultConfig()
	config.Init()
	config.NodeName = a.o.Node.Name
	config.Tags = o.Tags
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
	m.AdvertiseAddr, m.AdvertisePort = o.Advertise, o.AdvertisePort
	if m.AdvertisePort == 0 {
		m.AdvertisePort = o.Port
	}
	m.TCPTimeout = 5 * time.Second
	m.DeadNodeReclaimTime = 30 * time.Second // lets an agent reclaim its name from a new address
	if o.quick {
		shortenTimeouts(config)
	}
	learned, err := g.openKeyring()
	if err == nil {
		err = g.openStage(learned)
	}
	if err != nil {
		return nil, err
	}
	m.Keyring = g.ring
	m.GossipVerifyIncoming, m.GossipVerifyOutgoing = g.stage == nil, g.stage == nil
	err = listenGossip(m, g.persistKeys, g.stage)
	if err == nil {
		if g.serf, err = serf.Create(config); err != nil {
			err = errors.Join(err, m.Transport.Shutdown())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("failed to start gossip on %s: %w", net.JoinHostPort(o.Bind, strconv.Itoa(o.Port)), err)
	}
	g.persistKeys() // persist now, because the key may not be configured at the next startup
	return g, nil
}

// shortenTimeouts sets sub-second timeouts for tests that run on a single host.
func shortenTimeouts(c *serf.Config) {
	m := c.MemberlistConfig
	m.ProbeInterval, m.ProbeTimeout, m.SuspicionMult, m.SuspicionMaxTimeoutMult = 100*time.Millisecond, 50*time.Millisecond, 1, 1
	m.DeadNodeReclaimTime = 100 * time.Millisecond
	m.GossipInterval, m.PushPullInterval, m.TCPTimeout = 10*time.Millisecond, time.Second, time.Second
	c.LeavePropagateDelay, c.ReapInterval, c.ReconnectInterval = 50*time.Millisecond, 100*time.Millisecond, 200*time.Millisecond
	c.QueryTimeoutMult = 100
}

// errNoKey means that there is no gossip key and plaintext gossip was not explicitly allowed.
var errNoKey = fault.New(fault.Invalid, "gossip has no key")

// openKeyring creates the keyring, or leaves it nil if gossip is unencrypted. The stored keyring is
// used if the configured key is unchanged or no longer set, so a key needs to be configured only
// once. A different configured key replaces the stored keyring. learned reports whether the keys
// came from a migration to TLS and no key is configured.
func (g *gossip) openKeyring() (learned bool, err error) {
	var kept storedKeyring
	ok, err := g.a.loadDocument(keysName, &kept)
	if err != nil {
		return false, fmt.Errorf("loading the gossip keyring: %w", err)
	}
	ok = ok && len(kept.Keys) > 0
	keys := [][]byte{g.o.Key}
	same := func(k []byte) bool { return string(k) == string(g.o.Key) }
	if g.o.Key != nil {
		if err := memberlist.ValidateKey(g.o.Key); err != nil {
			return false, errors.New("a gossip key must be 16, 24 or 32 bytes long")
		}
		g.configured = keyHash(g.o.Key)
	}
	switch {
	case !ok && g.o.Key == nil && g.o.Plaintext:
		return false, nil
	case !ok && g.o.Key == nil:
		return false, errNoKey.WithHint("set encrypt to the key that the other agents use (`holdfast consul keygen` generates a new key). No key is stored from an earlier run, " +
			"so gossip with other hosts would be unencrypted; to allow that, pass -insecure-allow-plaintext")
	case !ok:
	case g.o.Key == nil:
		keys, g.configured, learned = kept.Keys, kept.Configured, kept.Learned
		g.a.o.Log.Info("no gossip key is configured; using the key stored by an earlier run")
	case kept.Configured == g.configured:
		keys = kept.Keys
		if !same(keys[0]) {
			g.a.o.Log.Info("the gossip key was rotated; using the keyring's primary key instead of the configured key")
		}
	case slices.ContainsFunc(kept.Keys, same):
		keys = append(keys, slices.DeleteFunc(kept.Keys, same)...)
	default:
		g.a.o.Log.Warn("the configured gossip key is not in the stored keyring; using the configured key and discarding the keyring")
	}
	g.ring, err = memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return false, errors.New("the stored gossip keyring contains a key with an invalid length")
	}
	return learned, nil
}

func keyHash(key []byte) string {
	sum := sha256.Sum256(append([]byte("holdfast gossip key\x00"), key...))
	return hex.EncodeToString(sum[:])
}

// run handles serf events until ctx is done, then shuts serf down.
func (g *gossip) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan error, 1)
	go func() { done <- g.join(ctx) }()
	reconciled := make(chan struct{})
	go func() { defer close(reconciled); g.reconcile(ctx) }()
	err := g.serve(ctx, done)
	cancel()
	err = errors.Join(err, g.serf.Shutdown())
	g.log.off.Store(true)
	<-reconciled
	return err
}

func (g *gossip) serve(ctx context.Context, joined <-chan error) error {
	defer g.persistState()
	t := time.NewTicker(persistInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			if joined != nil {
				<-joined
			}
			return nil
		case err := <-joined:
			if err != nil {
				return err
			}
			joined = nil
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
		names := make([]string, 0, len(e.Members))
		for _, m := range e.Members {
			names = append(names, m.Name)
		}
		if e.Type == serf.EventMemberJoin { // the new member may be the first reachable server
			g.a.wake()
			if slices.ContainsFunc(e.Members, func(m serf.Member) bool { return m.Tags["role"] == "consul" }) {
				g.persistState() // the agent may crash or leave before the next tick
			}
		}
		select {
		case g.changedMembers <- names:
		default: // the periodic reconcile picks up these members
		}
	}
}

// join contacts the StartJoin addresses, and then retries the RetryJoin addresses until an agent
// responds. Previously known members are tried only if no configured address responds. Contacting
// previously known members first could merge two clusters if the agent has been moved between
// clusters.
func (g *gossip) join(ctx context.Context) error {
	if len(g.o.StartJoin) > 0 {
		if _, err := g.serf.Join(g.o.StartJoin, true); err != nil {
			return fmt.Errorf("joining %v: %w", g.o.StartJoin, err)
		}
	}
	retries, attempted := len(g.o.RetryJoin) > 0 || g.o.AutoJoin != nil, g.o.OnFirstJoinAttempt
	for first := true; ctx.Err() == nil; first = false {
		addresses, complete := g.joinAddresses(ctx)
		joined, err := g.serf.Join(addresses, true)
		if joined == 0 && retries {
			g.a.o.Log.Warn("no agent could be joined; retrying", "addresses", addresses, "error", err)
		}
		if first && joined == 0 && len(g.o.StartJoin) == 0 {
			g.rejoin(ctx)
		}
		// A failed lookup does not show that there is no cluster, so it must not lead to a bootstrap.
		if attempted != nil && (complete || joined > 0 || g.serf.NumNodes() > 1) {
			attempted()
			attempted = nil
		}
		if joined > 0 || !retries {
			return nil
		}
		t := time.NewTimer(g.o.RetryInterval)
		select {
		case <-ctx.Done():
		case <-t.C:
		}
		t.Stop()
	}
	return nil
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

// rejoin contacts the members known from the previous run until one of them responds.
func (g *gossip) rejoin(ctx context.Context) {
	var before []string
	if _, err := g.a.loadDocument(membersName, &before); err != nil {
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

// persistKeys persists the keyring if it has changed.
func (g *gossip) persistKeys() {
	g.keysMu.Lock()
	defer g.keysMu.Unlock()
	keys, learned := g.keys()
	if slices.EqualFunc(keys, g.storedKeys, bytes.Equal) {
		return
	}
	err := g.a.save(keysName, storedKeyring{Configured: g.configured, Keys: keys, Learned: learned})
	if err == nil {
		g.storedKeys = slices.Clone(keys)
	} else if !g.persistFailed { // log only once, because every packet triggers a retry
		g.a.o.Log.Error("failed to persist the gossip keyring; this agent may lack the current key after a restart", "error", err)
	}
	g.persistFailed = err != nil
}

// persistState persists the keys and members if they have changed.
func (g *gossip) persistState() {
	g.persistKeys()
	if g.serf.State() != serf.SerfAlive {
		return
	}
	addresses := []string{}
	for _, m := range g.serf.Members() {
		if m.Status == serf.StatusAlive && m.Name != g.a.o.Node.Name && len(addresses) < 32 {
			addresses = append(addresses, net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port))))
		}
	}
	slices.Sort(addresses)
	if len(addresses) == 0 || slices.Equal(addresses, g.storedMembers) {
		return // with no other live members, keep the previous list, as they may return
	}
	if err := g.a.save(membersName, addresses); err != nil {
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
			return fmt.Errorf("Member '%s' part of wrong datacenter '%s'", m.Name, m.Tags["dc"])
		}
		if cluster := own["cluster"]; cluster != "" && m.Tags["cluster"] != "" && m.Tags["cluster"] != cluster {
			return fmt.Errorf("Member '%s' part of another cluster", m.Name)
		}
		id := own["id"]
		if m.Name != g.a.o.Node.Name && id != "" && m.Tags["id"] == id && m.Status != serf.StatusLeft { // a member that has left may have changed its name
			return fmt.Errorf("Member '%s' has conflicting node ID '%s' with this agent's ID", m.Name, id)
		}
	}
	if g.o.OnMember != nil {
		for _, m := range members {
			g.o.OnMember(toMember(*m))
		}
	}
	if len(members) == 1 { // a single member is alive, whereas the list from a join also includes failed members
		g.reportNameConflict(members[0])
	}
	return nil
}

// reportNameConflict logs an error if m is a different agent with the same node name. A conflict
// typically occurs when two agents on the same host use the default name.
func (g *gossip) reportNameConflict(m *serf.Member) {
	id := g.o.Tags["id"]
	if m.Name != g.a.o.Node.Name || id == "" || m.Tags["id"] == "" || m.Tags["id"] == id || m.Status == serf.StatusLeft || g.nameConflict.Swap(true) {
		return
	}
	g.a.o.Log.Error("node name conflict with another agent; the agent that joined first keeps the name", "name", m.Name, "other", net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port))),
		"hint", "node names must be unique in a cluster; start the second agent with a different -node (node_name)")
}

// leave announces to the other members that this agent is leaving. leave is a no-op if another
// agent has the same name. Members are identified by name, so the announcement would remove the
// other agent's node, services and sessions from the catalog.
func (g *gossip) leave() error {
	if g.nameConflict.Load() {
		return nil
	}
	return g.serf.Leave()
}

func toMember(m serf.Member) Member {
	return Member{
		Name: m.Name, Addr: m.Addr.String(), Port: m.Port, Tags: m.Tags, Status: int(m.Status),
		ProtocolMin: m.ProtocolMin, ProtocolMax: m.ProtocolMax, ProtocolCur: m.ProtocolCur,
		DelegateMin: m.DelegateMin, DelegateMax: m.DelegateMax, DelegateCur: m.DelegateCur,
	}
}
