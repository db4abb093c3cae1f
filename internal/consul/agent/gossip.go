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

	keepEvery      = 5 * time.Second // how often members and keys are stored if they have changed
	maxEventSize   = 1024            // encoded size of a user event with name, filters and payload
	eventPrefix    = "event:"        // begins the names of user events in serf
	reconnectLimit = 72 * time.Hour  // how long the agent tries to reach a failed member
)

// gossip is this agent's part in gossip. serf owns its own goroutines; run shuts them down.
type gossip struct {
	a      *Agent
	o      GossipOptions
	serf   *serf.Serf
	ring   *memberlist.Keyring // nil: plain text
	log    *serfLog
	events chan serf.Event
	moved  chan []string // names of members that changed, for reconcile
	taken  atomic.Bool   // another agent has this one's name; reset when the catalog accepts this agent with the name

	configured  string // hash of the configured key, of this start or an earlier one
	keptMembers []string

	keysMu   sync.Mutex
	keptKeys [][]byte // the keys that were stored last
	unkept   bool     // the last attempt to store them failed
}

// keptKeyring is the stored keyring.
type keptKeyring struct {
	Configured string   // SHA-256 of the key that was configured when it was stored, hex
	Keys       [][]byte // the first one encrypts
}

// ParseGossipKey decodes the value of the configuration key "encrypt": base64 of 16, 24 or 32 bytes.
func ParseGossipKey(text string) ([]byte, error) {
	key, err := base64.StdEncoding.DecodeString(text)
	if err == nil {
		err = memberlist.ValidateKey(key)
	}
	if err != nil { // neither error is shown: they could hold a part of the key
		return nil, &Error{Kind: fault.Invalid, Text: "Invalid gossip encryption key: it must be base64 of 16, 24 or 32 bytes", Hint: "make one with: openssl rand -base64 32"}
	}
	return key, nil
}

// newGossip listens and starts serf.
func newGossip(a *Agent, o GossipOptions) (*gossip, error) {
	if o.Port == 0 && o.Advertise != "" && o.AdvertisePort == 0 && o.Advertise != o.Bind {
		return nil, errors.New("with gossip on a random port, no other port can be advertised")
	}
	g := &gossip{a: a, o: o, events: make(chan serf.Event, 512), moved: make(chan []string, 512)}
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
	config.EnableNameConflictResolution = false // if two agents have the same name, the first one keeps it
	config.DisableCoordinates = true
	config.UserEventSizeLimit = maxEventSize
	config.Merge = g
	config.MetricLabels = []metrics.Label{{Name: "network", Value: "lan"}} // as in Consul
	m := config.MemberlistConfig
	m.MetricLabels = config.MetricLabels
	m.LogOutput = config.LogOutput
	m.BindAddr, m.BindPort = o.Bind, o.Port
	m.AdvertiseAddr, m.AdvertisePort = o.Advertise, o.AdvertisePort
	if m.AdvertisePort == 0 {
		m.AdvertisePort = o.Port
	}
	m.TCPTimeout = 5 * time.Second
	m.DeadNodeReclaimTime = 30 * time.Second // an agent that comes back with another address gets its name back
	m.GossipVerifyIncoming, m.GossipVerifyOutgoing = true, true
	if o.quick {
		shortenTimeouts(config)
	}
	if err := g.openKeyring(); err != nil {
		return nil, err
	}
	m.Keyring = g.ring
	err := listenGossip(m, g.keepKeys)
	if err == nil {
		if g.serf, err = serf.Create(config); err != nil {
			err = errors.Join(err, m.Transport.Shutdown())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("gossip on %s: %w", net.JoinHostPort(o.Bind, strconv.Itoa(o.Port)), err)
	}
	g.keepKeys() // at once: the next start may have no configured key
	return g, nil
}

// shortenTimeouts is for tests on one host, where fractions of a second are enough.
func shortenTimeouts(c *serf.Config) {
	m := c.MemberlistConfig
	m.ProbeInterval, m.ProbeTimeout, m.SuspicionMult, m.SuspicionMaxTimeoutMult = 100*time.Millisecond, 50*time.Millisecond, 1, 1
	m.DeadNodeReclaimTime = 100 * time.Millisecond
	m.GossipInterval, m.PushPullInterval, m.TCPTimeout = 10*time.Millisecond, time.Second, time.Second
	c.LeavePropagateDelay, c.ReapInterval, c.ReconnectInterval = 50*time.Millisecond, 100*time.Millisecond, 200*time.Millisecond
	c.QueryTimeoutMult = 100
}

// errNoKey means that gossip would use plain text although that was not explicitly allowed.
var errNoKey = fault.New(fault.Invalid, "gossip has no key")

// openKeyring creates the keyring. It stays nil if gossip uses plain text. The stored keyring is used if the configured key has not changed,
// or if none is configured any more: a key has to be configured only once. A different configured key replaces the stored keyring.
func (g *gossip) openKeyring() error {
	var kept keptKeyring
	ok, err := g.a.restored(keysName, &kept)
	if err != nil {
		return fmt.Errorf("loading the gossip keyring: %w", err)
	}
	ok = ok && len(kept.Keys) > 0
	keys := [][]byte{g.o.Key}
	same := func(k []byte) bool { return string(k) == string(g.o.Key) }
	if g.o.Key != nil {
		if err := memberlist.ValidateKey(g.o.Key); err != nil {
			return errors.New("a gossip key must have 16, 24 or 32 bytes")
		}
		g.configured = keyHash(g.o.Key)
	}
	switch {
	case !ok && g.o.Key == nil && g.o.Plaintext:
		return nil
	case !ok && g.o.Key == nil:
		return errNoKey.WithHint("set encrypt to the key of the other agents (`holdfast consul keygen` makes one). None was kept here from an earlier start, " +
			"and gossip would be in the clear to other hosts: insist on that with -insecure-allow-plaintext")
	case !ok:
	case g.o.Key == nil:
		keys, g.configured = kept.Keys, kept.Configured
		g.a.o.Log.Info("the gossip key is the one that was kept from an earlier start: the configuration names none")
	case kept.Configured == g.configured:
		keys = kept.Keys
		if !same(keys[0]) {
			g.a.o.Log.Info("the gossip key in use is the one that the keyring was rotated to, not the one of the configuration")
		}
	case slices.ContainsFunc(kept.Keys, same):
		keys = append(keys, slices.DeleteFunc(kept.Keys, same)...)
	default:
		g.a.o.Log.Warn("the configuration has another gossip key than the keyring: the configuration wins, the keyring is dropped")
	}
	g.ring, err = memberlist.NewKeyring(keys, keys[0])
	if err != nil {
		return errors.New("the gossip keyring that was kept holds a key of a wrong length")
	}
	return nil
}

func keyHash(key []byte) string {
	sum := sha256.Sum256(append([]byte("holdfast gossip key\x00"), key...))
	return hex.EncodeToString(sum[:])
}

// run serves events until ctx ends, then shuts serf down.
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
	defer g.keep()
	t := time.NewTicker(keepEvery)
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
			g.take(e)
		case <-t.C:
			g.keep()
		}
	}
}

func (g *gossip) take(e serf.Event) {
	switch e := e.(type) {
	case serf.UserEvent:
		g.a.receive(e.Name, uint64(e.LTime), e.Payload)
	case serf.MemberEvent:
		names := make([]string, 0, len(e.Members))
		for _, m := range e.Members {
			names = append(names, m.Name)
		}
		if e.Type == serf.EventMemberJoin { // it may be the first server that this agent can write to
			g.a.wake()
			if slices.ContainsFunc(e.Members, func(m serf.Member) bool { return m.Tags["role"] == "consul" }) {
				g.keep() // a crash or a leave may come before the next period
			}
		}
		select {
		case g.moved <- names:
		default: // the periodic reconcile finds them
		}
	}
}

// join contacts the agents of StartJoin, and then those of RetryJoin until one answers. If no configured agent answers, it also tries the
// former members. It does not try them earlier: if the agent was moved to another cluster, it would connect the old cluster with the new one.
func (g *gossip) join(ctx context.Context) error {
	if len(g.o.StartJoin) > 0 {
		if _, err := g.serf.Join(g.o.StartJoin, true); err != nil {
			return fmt.Errorf("joining %v: %w", g.o.StartJoin, err)
		}
	}
	for first := true; ctx.Err() == nil; first = false {
		joined := 0
		if len(g.o.RetryJoin) > 0 {
			var err error
			if joined, err = g.serf.Join(g.o.RetryJoin, true); joined == 0 {
				g.a.o.Log.Warn("no agent could be joined; trying again", "addresses", g.o.RetryJoin, "error", err)
			}
		}
		if first && joined == 0 && len(g.o.StartJoin) == 0 {
			g.rejoin(ctx)
		}
		if first && g.o.Contacted != nil {
			g.o.Contacted()
		}
		if joined > 0 || len(g.o.RetryJoin) == 0 {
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

// rejoin contacts the members that gossip had before the stop, until one answers.
func (g *gossip) rejoin(ctx context.Context) {
	var before []string
	if _, err := g.a.restored(membersName, &before); err != nil {
		g.a.o.Log.Warn("the members of the gossip before the stop are not known", "error", err)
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

// keepKeys stores the keyring if it has changed.
func (g *gossip) keepKeys() {
	if g.ring == nil {
		return
	}
	g.keysMu.Lock()
	defer g.keysMu.Unlock()
	keys := g.ring.GetKeys()
	if slices.EqualFunc(keys, g.keptKeys, bytes.Equal) {
		return
	}
	err := g.a.save(keysName, keptKeyring{Configured: g.configured, Keys: keys})
	if err == nil {
		g.keptKeys = slices.Clone(keys)
	} else if !g.unkept { // every packet brings another attempt
		g.a.o.Log.Error("the gossip keyring could not be stored: after a restart, this agent may lack the current key", "error", err)
	}
	g.unkept = err != nil
}

// keep stores keys and members if they have changed.
func (g *gossip) keep() {
	g.keepKeys()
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
	if len(addresses) == 0 || slices.Equal(addresses, g.keptMembers) {
		return // there is no other member: keep the former ones, which may come back
	}
	if err := g.a.save(membersName, addresses); err != nil {
		g.a.o.Log.Error("the members of the gossip could not be stored", "error", err)
		return
	}
	g.keptMembers = addresses
}

// NotifyMerge refuses members that do not belong to this cluster. serf calls it before it accepts members.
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
	if g.o.Heard != nil {
		for _, m := range members {
			g.o.Heard(toMember(*m))
		}
	}
	if len(members) == 1 { // a member that is alive; the longer list of a join also has failed ones
		g.reportNameConflict(members[0])
	}
	return nil
}

// reportNameConflict logs an error if m is another agent with the name of this one. By default a second agent on the same host has it.
func (g *gossip) reportNameConflict(m *serf.Member) {
	id := g.o.Tags["id"]
	if m.Name != g.a.o.Node.Name || id == "" || m.Tags["id"] == "" || m.Tags["id"] == id || m.Status == serf.StatusLeft || g.taken.Swap(true) {
		return
	}
	g.a.o.Log.Error("another agent has the name of this one, and the first to have it keeps it", "name", m.Name, "other", net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port))),
		"hint", "names are unique in a cluster: start the second agent with another -node (node_name)")
}

// leave tells the other members that this agent leaves. They identify members by name. So if another agent has the same name, leave says
// nothing: otherwise the node, services and sessions of that agent would be removed from the catalog.
func (g *gossip) leave() error {
	if g.taken.Load() {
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
