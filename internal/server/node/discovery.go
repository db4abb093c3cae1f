package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/consul/dnsapi"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/discovery"
	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"

	"holdfast.dev/holdfast/internal/store/core"
)

// Under `holdfast server`, service discovery offers the interfaces of a Consul agent but uses
// certificates instead of ACLs. The gossip key is a secret stored in the cluster, and each member
// publishes its gossip address in a row.

const (
	serverDatacenter = "dc1"
	serverDomain     = "consul"
	gossipRows       = "gossip-address/" // key prefix in SpaceCA, followed by the member ID
	gossipRowsEnd    = "gossip-address0"
	gossipEvery      = 5 * time.Second
)

// serveAgents serves RPCs from Consul client agents. Callers need a certificate with the agent
// role.
func serveAgents(c *core.Core, contacts *authority.AgentContacts, keys *gossipkeys.Service, rpc net.Listener, life *lifetime) {
	s := agentapi.NewServer(agentapi.ServerOptions{Directory: c.Directory(), Principal: discovery.PrincipalOf, Identify: c.Identify, Approve: approver(c), Contact: contacts.Note, Keyring: keys, Log: life.log})
	life.watchGate(listeners.IgnoreClosed(s.Serve(life.ctx, rpc)))
}

// memberDiscovery serves discovery on a member of `holdfast server`.
type memberDiscovery struct {
	config    *config.Config
	env       Env
	disk      *disk
	core      *core.Core
	replica   *replica.Replica
	authority *authority.Authority
	keys      *gossipkeys.Service
	binder    listeners.Binder
	identity  *authn.Identity
	answers   *budget.Budget
	tracer    *tracing.Tracer // may be nil
	life      *lifetime
	opened    *atomic.Pointer[discovery.Server]
}

// run starts the configured discovery services once the CA is ready, and runs until the member
// stops.
func (d *memberDiscovery) run() {
	if !d.life.awaitReady() {
		return
	}
	f, err := d.open(d.life.ctx)
	if err != nil {
		if d.life.ctx.Err() == nil {
			d.life.fail(fmt.Errorf("discovery: %w", err))
		}
		return
	}
	f.Run()
	d.opened.Store(f)
	defer d.opened.Store(nil)
	d.life.log.Info("serving discovery", "consul", d.config.Listen.Consul.String(), "dns", d.config.Listen.DNS, "gossip", d.config.Listen.Gossip)
	if d.config.Listen.Gossip != "" {
		fetch := func(ctx context.Context, q gossipkeys.Query) (gossipkeys.Keyring, error) {
			return d.keys.FetchKeyring(ctx, system, q)
		}
		d.life.work.Go(func() { (&gossipkeys.Follower{Agent: f.Agent, Fetch: fetch, Log: d.life.log}).Run(d.life.ctx) })
		d.life.work.Go(func() { d.keys.Run(d.life.ctx) })
	}
	look := time.NewTicker(gossipEvery)
	defer look.Stop()
	for d.life.ctx.Err() == nil {
		if d.config.Listen.Gossip != "" {
			if err := d.joinGossip(f); err != nil && d.life.ctx.Err() == nil {
				d.life.log.Warn("failed to join gossip with some members; retrying", "error", err)
			}
		}
		select {
		case <-d.life.ctx.Done():
		case <-look.C:
		}
	}
	if err := f.Close(); err != nil {
		d.life.log.Warn("failed to close discovery", "error", err)
	}
}

func (d *memberDiscovery) open(ctx context.Context) (*discovery.Server, error) {
	c := d.config
	id, err := discovery.NodeID(d.disk.data, d.env.Rand, "")
	if err != nil {
		return nil, err
	}
	host, err := addressOf(ctx, c.Advertise.Host)
	if err != nil {
		return nil, err
	}
	gossip, err := d.gossip(ctx, id, host)
	if err != nil {
		return nil, err
	}
	o := discovery.Options{
		Data: d.disk.data, Log: d.life.log, Now: d.env.Now, Rand: d.env.Rand, Directory: d.core.Directory(), Who: system, Server: true, Gossip: gossip, Answers: d.answers, UpdateInterval: 5 * time.Minute,
		Binder: d.binder,
		Node: catalog.Node{ID: id, Name: c.Name, Address: host, Datacenter: serverDatacenter, TaggedAddresses: discovery.TaggedAddresses(host, nil),
			Meta: map[string]string{"consul-network-segment": "", "consul-version": discovery.ConsulVersion}},
		Leader: func() bool { return d.replica.Status().Self }, Members: func(ctx context.Context) ([]string, error) { return memberNames(ctx, d.core) },
		Failed: d.life.fail, DNSOptions: dnsapi.Options{Domain: serverDomain, MaxStale: dnsapi.AnyAge, SOA: dnsapi.DefaultSOA()},
		API: consulapi.Options{Version: discovery.ConsulVersion, DefaultPolicy: "deny", Roots: d.roots, Admit: d.core.CheckTrust, Refused: d.core.RecordRefusal, Approve: approver(d.core),
			Snapshots: consulapi.NewLocalSnapshots(func() (consulapi.Store, error) { return d.core.Copies, nil }, serverDatacenter, d.life.log)},
	}
	if gossip != nil {
		o.API.Keyring = d.keys.OperateKeyring
	}
	if d.tracer != nil {
		o.API.Tracer = d.tracer
	}
	if c.Listen.DNS != "" {
		o.DNS = []string{c.Listen.DNS}
	}
	if len(c.Listen.Consul) > 0 {
		o.HTTP = []discovery.HTTP{{URLs: c.Listen.Consul.Strings(), Streams: listeners.WebStreams,
			Gate: authn.GateOptions{Side: authn.DiscoverySide, Routes: authn.ServeWeb, TLS: d.identity}}}
	}
	return discovery.Open(ctx, o)
}

// addressOf resolves host, a name or an IP address, to an IP address.
func addressOf(ctx context.Context, host string) (string, error) {
	if net.ParseIP(host) != nil {
		return host, nil
	}
	found, err := net.DefaultResolver.LookupHost(ctx, host)
	if err == nil && len(found) == 0 {
		err = errors.New("the host name has no IP address")
	}
	if err != nil {
		return "", fmt.Errorf("--advertise-host %s: %w", host, err)
	}
	return found[0], nil
}

// gossip returns this member's gossip options, or nil if gossip is not configured.
func (d *memberDiscovery) gossip(ctx context.Context, id, host string) (*agent.GossipOptions, error) {
	if d.config.Listen.Gossip == "" {
		return nil, nil
	}
	bind, text, err := net.SplitHostPort(d.config.Listen.Gossip)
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
	key, err := d.keys.PrimaryKey(ctx)
	if err != nil {
		return nil, fmt.Errorf("reading the cluster's gossip key: %w", err)
	}
	address := net.JoinHostPort(host, text)
	if _, err := d.core.Put(ctx, system, &state.Put{Space: mvcc.SpaceCA, Key: []byte(gossipRows + HexID(d.disk.store.Member())), Value: []byte(address)}); err != nil {
		return nil, fmt.Errorf("writing the gossip address of this member: %w", err)
	}
	return &agent.GossipOptions{
		Bind: bind, Port: int(port), Advertise: host, Key: key,
		Tags: map[string]string{
			"role": "consul", "dc": serverDatacenter, "id": id, "port": d.config.Advertise.Peer[0].Port(), "raft_vsn": "3", "cluster": HexID(d.disk.store.Cluster()),
			"vsn": "2", "vsn_min": "2", "vsn_max": "3", "build": discovery.ConsulVersion + ":holdfast", "segment": "",
		},
	}, nil
}

// joinGossip joins the members that have published a gossip address but are not yet visible to this
// member.
func (d *memberDiscovery) joinGossip(f *discovery.Server) error {
	ctx, cancel := context.WithTimeout(d.life.ctx, gossipEvery)
	defer cancel()
	page, err := d.core.Range(ctx, system, core.RangeRequest{
		Space: mvcc.SpaceCA, Query: mvcc.Query{Span: storage.Span{Start: []byte(gossipRows), End: []byte(gossipRowsEnd)}, NoCount: true},
	})
	if err != nil {
		return err
	}
	seen := f.Agent().Members()
	members, err := d.core.Membership.Members(ctx, system, false)
	if err != nil {
		return err
	}
	var errs []error
	for _, kv := range page.KVs {
		at := string(kv.Value)
		known := slices.ContainsFunc(seen, func(m agent.Member) bool {
			return m.Status == agent.MemberAlive && net.JoinHostPort(m.Addr, strconv.Itoa(int(m.Port))) == at
		})
		current := slices.ContainsFunc(members, func(m state.Member) bool { return gossipRows+HexID(m.ID) == string(kv.Key) })
		if known || !current {
			continue
		}
		if _, err := f.Agent().Join([]string{at}); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) > 0 { // the key may have been rotated before this member joined
		key, err := d.keys.PrimaryKey(ctx)
		if err == nil {
			err = f.Agent().AdoptKey(key)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// roots returns the cluster's root certificate, or both roots during a rotation.
func (d *memberDiscovery) roots(context.Context) (consulapi.Roots, error) {
	out := consulapi.Roots{Index: 1, TrustDomain: discovery.TrustDomain("", d.disk.store.Cluster())}
	out.Certificates = append(out.Certificates, d.authority.ClusterIssuers.Roots()...)
	// The index is the same on all members. It increases when the newest root is added, when that
	// root begins to sign, and when the previous root is removed.
	for i, root := range out.Certificates {
		out.Index = max(out.Index, uint64(4*root.NotBefore.Unix())-uint64(i+len(out.Certificates)))
	}
	return out, nil
}
