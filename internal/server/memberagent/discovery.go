package memberagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/consul/dnsapi"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/discovery"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Under `holdfast server`, service discovery offers the interfaces of a Consul agent but uses
// certificates instead of ACLs. The gossip key is a secret stored in the cluster, and each member
// publishes its gossip address in a row.

const gossipEvery = 5 * time.Second

// Agent serves discovery on a member of `holdfast server`.
type Agent struct {
	member.Runtime
	Core      *core.Core
	Data      *datadir.Dir
	Authority *authority.Authority
	Binder    listeners.Binder
	TLS       *authn.Identity
	Tracer    *tracing.Tracer // may be nil
	Raft      func() replica.Status

	Keys   *gossipkeys.Service // set by OpenKeys
	opened atomic.Pointer[discovery.Server]
	nodes  nodeKeeper

	isDeputy atomic.Bool // set by KeepNodes
}

// OpenKeys creates Keys, whose gossip keys are encrypted with secrets.
func (d *Agent) OpenKeys(secrets caspace.Secrets) {
	d.Keys = gossipkeys.NewService(gossipkeys.Options{
		Core: func() (*core.Core, error) { return d.Core, nil }, Agent: d.gossipAgent,
		Issuer: poolIssuer{d}, Secrets: secrets, System: member.Self, Now: d.Env.Now, Rand: d.Env.Rand, Log: d.Log,
		LastRemoved: d.Authority.Removals.LastRemoved,
	})
}

// gossipAgent returns the member's agent if it takes part in gossip, and nil otherwise.
func (d *Agent) gossipAgent() *agent.Agent {
	if s := d.opened.Load(); s != nil && d.Config.Listen.Gossip != "" {
		return s.Agent()
	}
	return nil
}

// Pending reports whether discovery is configured but not served yet.
func (d *Agent) Pending() bool { return d.configured() && d.opened.Load() == nil }

func (d *Agent) configured() bool {
	l := d.Config.Listen
	return len(l.Consul) > 0 || l.DNS != "" || l.Gossip != ""
}

// ServeAgents serves RPCs from Consul client agents. Callers need a certificate with the agent
// role.
func (d *Agent) ServeAgents(rpc net.Listener) {
	s := agentapi.NewServer(agentapi.ServerOptions{
		Directory: oneDatacenter{d.Core.Directory(), d.Core}, Principal: discovery.PrincipalOf, Caller: authn.CallerOf, Answers: d.Env.Answers, Identify: d.Core.Identify, Approve: d.approve,
		Contact: d.Authority.AgentContacts.Note, Keyring: d.Keys, Log: d.Log, WarnAfter: cmp.Or(time.Duration(d.Config.Checks.WarnUnary), time.Nanosecond),
	})
	d.Life.WatchGate(listeners.IgnoreClosed(s.Serve(d.Life.Ctx, rpc)))
}

// Run starts the configured discovery services once the CA is ready, and runs until the member
// stops. serving is closed when the member accepts clients, which does not require a quorum.
func (d *Agent) Run(serving <-chan struct{}) {
	if !d.Pending() {
		return
	}
	f, err := d.start(d.Life.Ctx, serving)
	if err != nil {
		if d.Life.Ctx.Err() == nil {
			d.Life.Fail(fmt.Errorf("discovery: %w", err))
		}
		return
	}
	f.Run()
	d.opened.Store(f)
	defer d.opened.Store(nil)
	d.Log.Info("serving discovery", "consul", d.Config.Listen.Consul.String(), "dns", d.Config.Listen.DNS, "gossip", d.Config.Listen.Gossip)
	if d.Config.Listen.Gossip != "" {
		fetch := func(ctx context.Context, q gossipkeys.Query) (gossipkeys.Keyring, error) {
			return d.Keys.FetchKeyring(ctx, member.Self, q)
		}
		d.Life.Work.Go(func() { (&gossipkeys.Follower{Agent: f.Agent, Fetch: fetch, Log: d.Life.Log}).Run(d.Life.Ctx) })
		d.Life.Work.Go(func() { d.Keys.Run(d.Life.Ctx) })
	}
	for range wait.NowAndEvery(d.Life.Ctx, gossipEvery) {
		if d.Config.Listen.Gossip != "" && d.Life.Ctx.Err() == nil {
			if err := d.joinGossip(f); err != nil && d.Life.Ctx.Err() == nil {
				d.Log.Warn("failed to join gossip with some members; retrying", "error", err)
			}
		}
	}
	if err := f.Close(); err != nil {
		d.Log.Warn("failed to close discovery", "error", err)
	}
}

// start opens discovery once the member is ready. A member that has restarted without a quorum
// serves DNS and stale reads until then. It does not gossip meanwhile, because only a leader can
// confirm that it still is a member and has the current key.
func (d *Agent) start(ctx context.Context, serving <-chan struct{}) (*discovery.Server, error) {
	early := d.startsWithoutLeader(ctx, serving)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	id, err := discovery.NodeID(d.Data, d.Env.Rand, "")
	if err != nil {
		return nil, err
	}
	host, err := member.AwaitAddress(ctx, d.Config, net.DefaultResolver.LookupIP, func(err error) {
		d.Log.Warn("discovery cannot start until the advertised host name resolves; retrying", "error", err, "hint", "check --advertise-host and this host's name servers")
	})
	if err != nil {
		return nil, err
	}
	closeEarly := func() error { return nil }
	if early {
		f, err := d.open(ctx, id, host, nil)
		if err != nil {
			return nil, err
		}
		f.Run()
		closeEarly = f.Close
		d.Log.Info("serving DNS and stale Consul reads while waiting for a quorum")
	}
	if !d.Life.AwaitReady() {
		return nil, errors.Join(ctx.Err(), closeEarly())
	}
	d.publishFirst(ctx, id)
	gossip, err := d.gossip(ctx, id, host)
	if err := errors.Join(err, closeEarly()); err != nil {
		return nil, err
	}
	return d.open(ctx, id, host, gossip)
}

// startsWithoutLeader waits until the member is ready, or accepts clients although it knows no
// leader. It reports whether the latter is the case.
func (d *Agent) startsWithoutLeader(ctx context.Context, serving <-chan struct{}) bool {
	for {
		select {
		case <-ctx.Done():
			return false
		case <-d.Life.Ready:
			return false
		case <-time.After(member.ClockPeriod):
			if wait.Closed(serving) && d.Raft().Leader == 0 {
				return true
			}
		}
	}
}

func (d *Agent) open(ctx context.Context, id, host string, gossip *agent.GossipOptions) (*discovery.Server, error) {
	site, err := member.SiteOf(ctx, d.Core)
	if err != nil {
		return nil, err
	}
	c := d.Config
	o := discovery.Options{
		Data: d.Data, Log: d.Life.Log, Now: d.Env.Now, Rand: d.Env.Rand, Directory: d.Core.Directory(), Who: member.Self, Server: true, Gossip: gossip, Answers: d.Env.Answers, UpdateInterval: 5 * time.Minute,
		Binder: d.Binder, ConfineChecks: true,
		Node: catalog.Node{ID: id, Name: c.Name, Address: host, Datacenter: site.Datacenter, TaggedAddresses: discovery.TaggedAddresses(host, nil),
			Meta: map[string]string{"consul-network-segment": "", "consul-version": discovery.ConsulVersion}},
		Leader: d.IsLeader, Deputy: d.isDeputy.Load, Members: d.MemberNames, CutOff: d.cutOffNodes,
		Failed: d.Life.Fail, DNSOptions: dnsapi.Options{Domain: site.Domain, MaxStale: dnsapi.AnyAge, SOA: dnsapi.DefaultSOA()},
		API: consulapi.Options{Version: discovery.ConsulVersion, DefaultPolicy: "deny", Roots: d.roots, Admit: d.Core.CheckTrust, Refused: d.Core.RecordRefusal, Approve: d.approve,
			Snapshots: consulapi.NewLocalSnapshots(func() (consulapi.Store, error) { return d.Core.Copies, nil }, site.Datacenter, d.Life.Log)},
	}
	o.API.WarnAfter = cmp.Or(time.Duration(d.Config.Checks.WarnUnary), time.Nanosecond)
	o.Binder.Sockets = nil // the socket options apply only to etcd's ports
	if gossip != nil {
		gossip.Tags["dc"] = site.Datacenter
		o.API.Keyring = d.Keys.OperateKeyring
	}
	if d.Tracer != nil {
		o.API.Tracer = d.Tracer
	}
	if c.Listen.DNS != "" {
		o.DNS = []string{c.Listen.DNS}
	}
	if len(c.Listen.Consul) > 0 {
		o.HTTP = []discovery.HTTP{{URLs: c.Listen.Consul.Strings(), Streams: listeners.WebStreams,
			Gate: authn.GateOptions{Side: authn.DiscoverySide, Routes: authn.ServeWeb, TLS: d.TLS}}}
	}
	return discovery.Open(ctx, o)
}

// gossip returns this member's gossip options, or nil if gossip is not configured.
func (d *Agent) gossip(ctx context.Context, id, host string) (*agent.GossipOptions, error) {
	if d.Config.Listen.Gossip == "" {
		return nil, nil
	}
	bind, text, err := net.SplitHostPort(d.Config.Listen.Gossip)
	if err != nil {
		return nil, err
	}
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return nil, fmt.Errorf("--listen-gossip: %w", err)
	}
	if ip := net.ParseIP(bind); ip != nil && !ip.IsUnspecified() {
		host = bind
	} else if bind == "" {
		bind = "0.0.0.0"
	}
	key, err := d.announce(ctx, net.JoinHostPort(host, text))
	if err != nil {
		return nil, err
	}
	return &agent.GossipOptions{
		Bind: bind, Port: int(port), Advertise: host, Key: key,
		Tags: map[string]string{
			"role": "consul", "id": id, "port": d.Config.Advertise.Peer[0].Port(), "raft_vsn": "3", "cluster": admintypes.HexID(d.ClusterID()),
			"vsn": "2", "vsn_min": "2", "vsn_max": "3", "build": discovery.ConsulVersion + ":holdfast", "segment": "",
		},
	}, nil
}

// announce publishes this member's gossip address and returns the gossip key. It retries until ctx
// ends, because the cluster can lose its leader just after this member has become ready.
func (d *Agent) announce(ctx context.Context, address string) ([]byte, error) {
	for range wait.NowAndEvery(ctx, gossipEvery) {
		key, err := d.Keys.PrimaryKey(ctx)
		if err == nil {
			_, err = d.Core.Put(ctx, member.Self, &state.Put{Space: mvcc.SpaceCA, Key: []byte(caspace.GossipAddressRows + admintypes.HexID(d.MemberID())), Value: []byte(address)})
		}
		if err == nil || ctx.Err() != nil {
			return key, err
		}
		d.Log.Warn("failed to start gossip; retrying", "error", err)
	}
	return nil, ctx.Err()
}

// joinGossip joins the members that have published a gossip address but are not yet visible to this
// member.
func (d *Agent) joinGossip(f *discovery.Server) error {
	ctx, cancel := context.WithTimeout(d.Life.Ctx, gossipEvery)
	defer cancel()
	page, err := d.Core.Range(ctx, member.Self, core.RangeRequest{
		Space: mvcc.SpaceCA, Query: mvcc.Query{Span: caspace.Prefix(caspace.GossipAddressRows), NoCount: true},
	})
	if err != nil {
		return err
	}
	seen := f.Agent().Members()
	members, err := d.Members(ctx)
	if err != nil {
		return err
	}
	var errs []error
	for _, kv := range page.KVs {
		at := string(kv.Value)
		known := slices.ContainsFunc(seen, func(m consultypes.Member) bool {
			return m.Status == agent.MemberAlive && net.JoinHostPort(m.Addr, strconv.Itoa(int(m.Port))) == at
		})
		current := slices.ContainsFunc(members, func(m state.Member) bool { return caspace.GossipAddressRows+admintypes.HexID(m.ID) == string(kv.Key) })
		if known || !current {
			continue
		}
		if _, err := f.Agent().Join([]string{at}); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) > 0 { // the key may have been rotated before this member joined
		key, err := d.Keys.PrimaryKey(ctx)
		if err == nil {
			err = f.Agent().AdoptKey(key)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// roots returns the cluster's root certificate, or both roots during a rotation.
func (d *Agent) roots(context.Context) (consulapi.Roots, error) {
	out := consulapi.Roots{Index: 1, TrustDomain: discovery.TrustDomain("", d.ClusterID())}
	out.Certificates = append(out.Certificates, d.Authority.ClusterIssuers.Roots()...)
	// The index is the same on all members. It increases when the newest root is added, when that
	// root begins to sign, and when the previous root is removed.
	for i, root := range out.Certificates {
		out.Index = max(out.Index, uint64(4*root.NotBefore.Unix())-uint64(i+len(out.Certificates)))
	}
	return out, nil
}
