package consulagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	mrand "math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/consul/telemetry"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/discovery"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Hooks holds the callbacks from a Consul agent to its process.
type Hooks struct {
	// Reread reloads the configuration. Reread is nil if there are no configuration files.
	Reread func() (*config.Config, error)
	// SetLevel changes the log level. If SetLevel is nil, the level is fixed.
	SetLevel func(name string) error
	// Console returns the handler of the console, which calls api on behalf of its users. If Console
	// is nil, the agent serves no console.
	Console func(c *config.Config, api http.Handler) http.Handler
}

// Agent is a running `holdfast consul agent`. An agent runs gossip, its node's services and checks,
// the HTTP API and DNS. A server also runs a cluster member once it belongs to a cluster. Client
// agents send RPCs to the servers.
type Agent struct {
	config *config.Config
	hooks  Hooks
	env    member.Env
	log    *slog.Logger
	system policy.Principal

	metrics    *telemetry.Metrics
	blocking   atomic.Int64 // blocking queries in progress on this server
	cutOff     atomic.Bool  // no server responded to this agent's last probe
	data       *datadir.Dir
	seal       *hostadmin.SealSocket // nil without -admin-socket
	registry   *authn.Registry
	rpc, web   *authn.Identity // nil if that listener has no TLS
	serverCAs  *authn.Identity // verifies servers for auto_encrypt.tls; nil without that key
	issued     *agenttls.Local // nil if certificate files alone secure RPC
	enrollment *enrollment     // nil without -identity
	gates      []*authn.Gate   // the RPC and replication port; empty on a client agent
	acl        aclState
	keyring    *gossipkeys.Service // nil on a client agent
	revoked    agenttls.Revocations
	serving    *agentapi.Server
	client     *agentapi.Client
	snapshots  consulapi.Snapshots              // forwards to a server on a client agent
	discovery  atomic.Pointer[discovery.Server] // set before anything runs
	servedSite config.Site                      // the names with which discovery was opened; only followView reads it
	member     atomic.Pointer[node.Node]        // nil while this server is not in a cluster, including after a removal
	local      atomic.Bool                      // the local member serves queries; until then, other servers do

	// State for starting and maintaining a server's member.
	peers          *peerPort
	formation      atomic.Pointer[formationState]
	claims         claims
	contacted      chan struct{}                // closed after the first attempt to join other agents
	leaderSeen     atomic.Bool                  // no local member, but another server has reported a leader
	otherCluster   atomic.Pointer[fault.Error]  // set while the gossip pool contains another cluster
	leaving        atomic.Bool                  // the server is leaving and must not rejoin
	recovery       *recovery                    // nil unless a recovery was requested
	opening        atomic.Bool                  // a recovery has not read the member yet
	recovering     atomic.Pointer[serverStatus] // set while a recovery is waiting
	membershipWork sync.WaitGroup               // tracks the goroutine that starts members

	ctx      context.Context // canceled by Stop or after a fatal error
	cancel   context.CancelCauseFunc
	owned    sync.WaitGroup
	ready    chan struct{}
	done     chan struct{}
	fault    error      // set before done is closed
	pid      string     // path of the PID file, once it is written
	reopenMu sync.Mutex // held while discovery is reopened, reloaded or drained
	admitMu  sync.Mutex // serializes the admission of servers
}

// errStopped is the cancellation cause after Stop.
var errStopped = errors.New("stopped")

// How often the agent checks for a leader, and for changed files and certificates.
const (
	leaderPeriod = 100 * time.Millisecond
	filePeriod   = time.Second
)

// errLeft is the cancellation cause after a leave request through the API.
var errLeft = errors.New("left")

// Start opens an agent and runs it. Start returns once the sockets are open. The Ready channel is
// closed when the agent has found a leader.
func Start(ctx context.Context, c *config.Config, env member.Env, hooks Hooks) (*Agent, error) {
	a := &Agent{
		config: c, hooks: hooks, env: env, log: env.Log, system: policy.NewSystem("holdfast"), registry: authn.NewRegistry(),
		ready: make(chan struct{}), done: make(chan struct{}), contacted: make(chan struct{}),
	}
	a.ctx, a.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	for _, step := range []func(context.Context) error{a.openDataDir, a.importConsul, a.openTLS, a.openEnrollment, a.openMetrics, a.openACLs, a.openIssued, a.openRPC, a.openDiscovery, a.finishImport, a.writePlainFiles, a.openMember, a.ensureRoot, a.openAdminSocket, a.writePid} {
		if err := step(ctx); err != nil {
			a.cancel(err)
			return nil, errors.Join(member.Advise(a.data.AdviseAccess(err)), a.closeParts())
		}
	}
	node.LogInsecureSettings(a.log, a.insecureSettings())
	a.logIgnoredSettings()
	a.run()
	return a, nil
}

func (a *Agent) openDataDir(ctx context.Context) (err error) {
	a.data, err = datadir.Await(ctx, a.log, func() (*datadir.Dir, error) { return datadir.Open(a.config, a.env.Starting(ctx).DataDir()) })
	return err
}

func (a *Agent) openAdminSocket(ctx context.Context) (err error) {
	a.seal, err = hostadmin.ServeSeal(ctx, a.config, a.env, a.data, a.binder(), a.runningCore)
	return err
}

func (a *Agent) authnEnv() authn.Env {
	return authn.Env{Now: a.env.Now, Rand: a.env.Rand, Log: a.log, Registry: a.registry, Resolver: net.DefaultResolver}
}

// openTLS loads the TLS files for RPC and HTTPS.
func (a *Agent) openTLS(context.Context) (err error) {
	c := a.config.Consul
	if t := c.RPCFiles; t.Given() {
		s := consulTLS(authn.PeerSide, "tls.internal_rpc", t)
		s.ServerName, s.AnyServer = t.ServerName, t.ServerName == ""
		s.DialsOnly = !c.Server
		if a.rpc, err = authn.New(s, a.authnEnv()); err != nil {
			return err
		}
	}
	if t := c.AutoEncrypt.Servers; c.AutoEncrypt.TLS {
		s := consulTLS(authn.PeerSide, "tls.internal_rpc", t)
		s.ServerName, s.AnyServer, s.DialsOnly = t.ServerName, t.ServerName == "", true
		if a.serverCAs, err = authn.New(s, a.authnEnv()); err != nil {
			return err
		}
	}
	if t := c.HTTPSFiles; len(c.HTTPS) > 0 {
		if a.web, err = authn.New(consulTLS(authn.DiscoverySide, "tls.https", t), a.authnEnv()); err != nil {
			return err
		}
	}
	return nil
}

// consulTLS converts the TLS settings of one side.
func consulTLS(side authn.Side, block string, t config.ConsulTLS) authn.Config {
	s := authn.Config{
		Side: side, CertFile: t.CertFile, KeyFile: t.KeyFile, SkipClientSANVerify: true, RefuseWeak: true,
		MinVersion: t.MinVersion, CipherSuites: t.CipherSuites, Curves: t.Curves,
		Flag: func(name string) string {
			keys := map[string]string{"trusted-ca-file": "ca_file", "cert-file": "cert_file and key_file", "client-cert-auth": "verify_incoming", "tls-min-version": "tls_min_version"}
			if k := keys[name]; k != "" {
				return block + "." + k
			}
			return block + " (" + name + ")"
		},
	}
	if t.VerifyIncoming {
		s.TrustedCAFile, s.ClientCertAuth = t.CAFile, true
	} else {
		s.RootsFile = t.CAFile
	}
	return s
}

func (a *Agent) binder() listeners.Binder {
	return listeners.Binder{Registry: a.registry, Log: a.log, Now: a.env.Now, Turns: a.env.Turns, Refused: func(r authn.Refusal) {
		if n := a.member.Load(); n != nil {
			n.NoteRefusal(r)
		}
	}}
}

// openRPC creates the RPC client for calls to servers. On a server, openRPC also opens the RPC and
// replication port.
func (a *Agent) openRPC(ctx context.Context) (err error) {
	o := agentapi.ClientOptions{
		Servers: a.otherServers, Dial: a.dialRPC, Trusts: a.enrollment.trusts(), Plain: !a.requiresTLS(),
		ACLs: a.acl.tokens.Enabled(), AgentToken: a.agentToken, Intn: mrand.IntN, Now: a.env.Now, After: time.After, Log: a.log,
	}
	if a.config.Consul.Server {
		o.Enforced = a.enforcedPolicy
	}
	a.client = agentapi.NewClient(o)
	a.acl.resolver = agentapi.NewResolver(agentapi.ResolverOptions{
		Client: a.client, DownPolicy: a.downPolicy(), Unconfigured: !a.config.Consul.ACL.Enabled,
		Last: a.acl.learned.Load().Mode, Learned: a.learnMode,
	})
	if !a.config.Consul.Server {
		a.snapshots = a.client
		return nil
	}
	a.gates, err = a.binder().Bind(ctx, a.config.Listen.Peer.Strings(), authn.GateOptions{
		Side: authn.PeerSide, Routes: authn.ServePeer | authn.ServeAgent, TLS: a.rpc, Enrolled: a.enrolled(), Open: true,
	})
	if err == nil {
		a.peers = &peerPort{from: listeners.Join(listeners.RoutesOf(a.gates, (*authn.Gate).Peer))}
	}
	a.snapshots = consulapi.NewLocalSnapshots(a.snapshotStore, a.config.Consul.Datacenter, a.log)
	a.keyring = a.newKeyring()
	a.serving = agentapi.NewServer(agentapi.ServerOptions{
		Directory: server{serverDirectory{a}, a.metrics, &a.blocking, true}, Principal: discovery.PrincipalOf, Caller: authn.CallerOf, Answers: a.env.Answers,
		Join: a.admit, ServerStatus: a.serveServerStatus, Snapshots: a.snapshots, Operator: serverOperator{a}, Keyring: a.keyring,
		ACL: a.acl.tokens.Mode, ACLs: serverDirectory{a}, Identify: serverDirectory{a}.Identify, Approve: a.approveOwn, Log: a.log,
	})
	return err
}

// dialRPC connects to a server's RPC port. A new connection may mean that the server has restarted.
func (a *Agent) dialRPC(ctx context.Context, address string) (_ net.Conn, err error) {
	defer func() {
		if f := a.discovery.Load(); f != nil && err == nil {
			f.Agent().GreetServers()
		}
	}()
	dialer := &net.Dialer{Timeout: 5 * time.Second}
	if a.enrollment != nil {
		return a.dialMember(ctx, dialer, address)
	}
	if a.rpc == nil {
		return a.issued.DialRPC(ctx, dialer, address)
	}
	return a.rpc.Dial(ctx, dialer, address, authn.Target{Protocols: []string{authn.AgentProtocol}})
}

// gossipMembers returns the members of the gossip pool, or nil if discovery is not open yet.
func (a *Agent) gossipMembers() []consultypes.Member {
	if f := a.discovery.Load(); f != nil {
		return f.Agent().Members()
	}
	return nil
}

// otherServers returns the addresses of the other servers that are alive according to gossip, plus
// any new addresses that gossip has not accepted yet. An enrolled agent uses its tracker instead.
func (a *Agent) otherServers() (out []string) {
	if a.enrollment != nil {
		return a.enrollment.servers()
	}
	claimed := a.claims.list(a.env.Now())
	for _, m := range a.gossipMembers() {
		c, ok := contactOf(m)
		if !ok || m.Name == a.config.Name || m.Status == agent.MemberLeft {
			continue
		}
		if m.Status == agent.MemberAlive {
			out = append(out, c.Address)
		}
		for _, newest := range slices.Backward(claimed) {
			if newest.NodeID == c.NodeID {
				if newest.Address != c.Address {
					out = append(out, newest.Address)
				}
				break
			}
		}
	}
	return out
}

// serversSeen returns the other servers that are alive according to gossip.
func (a *Agent) serversSeen() (out []contact) {
	for _, m := range a.gossipMembers() {
		if c, ok := contactOf(m); ok && m.Status == agent.MemberAlive && m.Name != a.config.Name {
			out = append(out, c)
		}
	}
	return out
}

// openDiscovery opens gossip, HTTP and DNS.
func (a *Agent) openDiscovery(ctx context.Context) error {
	c := a.config.Consul
	id, err := a.nodeID()
	if err != nil {
		return fmt.Errorf("loading this node's ID: %w", err)
	}
	if c.NodeID != id { // other goroutines read the ID while discovery is reopened
		c.NodeID = id
	}
	formers, err := discovery.FormerIDs(a.data)
	if err != nil {
		return fmt.Errorf("loading this node's previous IDs: %w", err)
	}
	gossip, err := a.gossip()
	if err != nil {
		return err
	}
	site := a.site()
	a.servedSite, gossip.Tags["dc"] = site, site.Datacenter
	meta := map[string]string{"consul-network-segment": "", "consul-version": discovery.ConsulVersion}
	maps.Copy(meta, c.NodeMeta)
	o := discovery.Options{
		Answers: a.env.Answers,
		Data:    a.data, Log: a.log, Now: a.env.Now, Rand: a.env.Rand, Directory: a.measured(), Who: a.system, Binder: a.binder(), Server: c.Server, Gossip: gossip,
		Node:      catalog.Node{ID: id, Name: a.config.Name, Address: c.Host, Datacenter: site.Datacenter, Meta: meta, TaggedAddresses: discovery.TaggedAddresses(c.Host, c.TaggedAddresses)},
		FormerIDs: formers, Scripts: c.Scripts, LocalScripts: c.LocalScripts, Services: c.Services, Checks: c.Checks, UpdateInterval: c.UpdateInterval,
		DNS: c.DNS, Failed: func(err error) { a.fail(err) }, Rules: c.Rules, Origins: c.BrowserURLs, Admin: a.adminHandler(),
		DNSOptions: a.measureDNS(dnsSettings(c)),
		API:        consulapi.Options{Version: discovery.ConsulVersion, DefaultPolicy: "allow", Debug: a.debug, Left: func() { a.cancel(errLeft) }, Snapshots: a.snapshots, Metrics: a.metrics},
		HTTP: []discovery.HTTP{
			{URLs: c.HTTP, Gate: authn.GateOptions{Side: authn.DiscoverySide, Routes: authn.ServeWeb, Plain: true, Open: true}, Streams: listeners.WebStreams, Opened: func(path string) error { return ownSocket(path, c.Sockets) }},
			{URLs: c.HTTPS, Gate: authn.GateOptions{Side: authn.DiscoverySide, Routes: authn.ServeWeb, TLS: a.web, Open: true}, Streams: listeners.WebStreams},
		},
	}
	o.API.Operator, o.API.Stats, o.API.Telemetry = agentOperator{a}, a.addStats, c.Telemetry
	o.API.Approve, o.DNSOptions.Domain = a.approve, site.Domain
	o.Tokens, o.API.ACLs, o.API.Refused = a.acl.tokens, agentDirectory{a}, a.recordRefusal
	o.API.AgentTLS = a.operateTLS
	o.API.Keyring = a.operateKeyring
	if c.Console != "" && a.hooks.Console != nil {
		shown := *a.config
		shown.Consul = new(*c)
		shown.Consul.Datacenter = site.Datacenter
		o.Console = discovery.Console{Path: c.Console, New: func(api http.Handler) http.Handler { return a.hooks.Console(&shown, api) }}
	}
	if a.hooks.Reread != nil {
		o.API.Reload = a.Reload
	}
	if c.Connect {
		o.API.Roots = a.roots
	}
	if c.ChecksWithTLS {
		o.Outbound = authn.Outbound{CertFile: c.HTTPSFiles.CertFile, KeyFile: c.HTTPSFiles.KeyFile, CAFile: c.HTTPSFiles.CAFile}
	}
	if c.Server {
		o.Leader = func() bool { n := a.voter(); return n != nil && n.IsLeader() }
		o.Members, o.CutOff = a.memberNames, a.cutOffNodes
	}
	f, err := discovery.Open(ctx, o)
	if err == nil {
		a.discovery.Store(f)
	}
	return err
}

// others removes this agent's own addresses from addresses, because joining itself would count as a
// successful join.
func (a *Agent) others(addresses []string) []string {
	c := a.config.Consul
	self := []string{net.JoinHostPort(c.Host, strconv.Itoa(c.GossipPort)), c.Gossip}
	return slices.DeleteFunc(slices.Clone(addresses), func(at string) bool {
		if _, _, err := net.SplitHostPort(at); err != nil {
			at = net.JoinHostPort(strings.Trim(at, "[]"), strconv.Itoa(c.GossipPort))
		}
		return slices.Contains(self, at)
	})
}

// gossip returns this agent's gossip options.
func (a *Agent) gossip() (*agent.GossipOptions, error) {
	c := a.config.Consul
	bind, _, err := net.SplitHostPort(c.Gossip)
	if err != nil {
		return nil, err
	}
	g := &agent.GossipOptions{
		Bind: bind, Port: c.GossipPort, Advertise: c.Host, RetryJoin: a.others(c.Retry), RetryInterval: c.RetryInterval, Rejoin: c.Rejoin,
		Plaintext: !c.GossipSealed,
		Tags:      map[string]string{"role": "node", "id": c.NodeID, "vsn": "2", "vsn_min": "2", "vsn_max": "3", "build": discovery.ConsulVersion + ":holdfast", "segment": ""},
	}
	if c.Server && c.ACL.Enabled {
		g.Tags[aclTag] = "1"
	}
	if drill, err := a.data.IsDrill(); err != nil {
		return nil, err
	} else if drill {
		a.log.Warn("this server is a drill, so it ignores its join addresses and accepts no other agent")
		g.RetryJoin, g.Pool = nil, "drill-"+c.NodeID
	} else if len(c.AutoJoin) > 0 {
		g.AutoJoin = a.autoJoin
	}
	g.AcceptPlaintext, g.SendPlaintext = c.GossipAcceptsPlaintext, c.GossipSendsPlaintext
	if a.issued != nil {
		g.Level, g.OnAnnouncement = a.issued.GossipLevel(), a.issued.Announced
	}
	if a.enrollment != nil {
		g.Tags[clusterTag] = a.enrollment.view.Load().Cluster
		g.Fetched = true
	}
	g.OnMember = func(m consultypes.Member) { a.claims.note(m, a.env.Now()) }
	if c.Server {
		g.Tags["role"], g.Tags["port"], g.Tags["raft_vsn"] = "consul", strconv.Itoa(c.RPCPort), "3"
		g.Rejoin = true // even without retry_join: a server that has left cannot join another cluster
		g.OnFirstJoinAttempt, g.OnLeave = func() { close(a.contacted) }, a.resign
		if c.Expect > 0 {
			g.Tags["expect"] = strconv.Itoa(c.Expect)
		}
		if c.Bootstrap {
			g.Tags["bootstrap"] = "1"
		}
	}
	if c.GossipKey == "" {
		return g, nil
	}
	g.Key, err = agent.ParseGossipKey(c.GossipKey)
	return g, err
}

// run starts the goroutines of the agent.
func (a *Agent) run() {
	a.data.Keys().Start()
	a.discovery.Load().Run()
	for _, g := range a.gates {
		a.owned.Go(func() { a.ended(g.Serve()) })
	}
	if len(a.gates) > 0 {
		rpc := listeners.Join(listeners.RoutesOf(a.gates, (*authn.Gate).Agent))
		a.owned.Go(func() { a.ended(a.serving.Serve(a.ctx, rpc)) })
		a.owned.Go(a.runAutopilot)
		a.owned.Go(func() { a.ended(a.peers.serve()) })
		a.membershipWork.Go(a.maintainMembership)
	}
	a.owned.Go(a.followPolicy)
	if !a.aclsPrepared() {
		a.owned.Go(a.prepareACLs)
	}
	if a.issued != nil {
		a.owned.Go(func() { a.issued.Run(a.ctx) })
	}
	if a.enrollment != nil {
		a.owned.Go(a.runTracker)
		a.owned.Go(a.findFirstView)
		a.owned.Go(a.followView)
	}
	a.owned.Go(a.followKeyring)
	a.owned.Go(a.awaitLeader)
	a.owned.Go(a.watchFiles)
	a.owned.Go(a.keepMeasuring)
	go func() {
		defer close(a.done)
		<-a.ctx.Done()
		a.fault = a.end()
	}()
}

// ended stops the agent if one of its components has failed.
func (a *Agent) ended(err error) {
	if err = listeners.IgnoreClosed(err); err != nil {
		a.fail(err)
	}
}

func (a *Agent) fail(err error) {
	if a.ctx.Err() == nil {
		a.log.Error("stopping the agent because of a fatal error", "error", err)
		a.cancel(err)
	}
}

// awaitLeader waits until a leader is known, then logs a message and closes ready.
func (a *Agent) awaitLeader() {
	for range wait.NowAndEvery(a.ctx, leaderPeriod) {
		servers, err := agentDirectory{a}.Servers(a.ctx, a.system)
		if err == nil && slices.ContainsFunc(servers, isLeader) {
			a.log.Info("Consul agent running!", "node", a.config.Name, "node-id", a.config.Consul.NodeID, "datacenter", a.site().Datacenter, "server", a.config.Consul.Server,
				"http", a.config.Consul.HTTP, "https", a.config.Consul.HTTPS, "dns", a.config.Consul.DNS)
			close(a.ready)
			return
		}
	}
}

// watchFiles periodically checks the data directory, the TLS files and the expiry of certificates.
func (a *Agent) watchFiles() {
	for range wait.Every(a.ctx, filePeriod) {
		a.ended(a.data.CheckInPlace())
		a.tickTLS()
	}
}

func (a *Agent) tickTLS() {
	if a.config.TLS.CloseExpired {
		a.registry.CloseExpired(a.env.Now(), a.log)
	}
	for _, i := range []*authn.Identity{a.rpc, a.web, a.serverCAs} {
		if i != nil {
			i.Tick(a.env.Now())
		}
	}
}

// Member returns the member that this server runs, or nil if it is not in a cluster. Only tests
// call it.
func (a *Agent) Member() *node.Node { return a.member.Load() }

// Ready returns a channel that is closed when the agent has found a leader.
func (a *Agent) Ready() <-chan struct{} { return a.ready }

// Stopping returns a channel that is closed when the agent begins to stop for any reason.
func (a *Agent) Stopping() <-chan struct{} { return a.ctx.Done() }

// Wait blocks until the agent has stopped. Wait returns nil after Stop, and otherwise the fatal
// error.
func (a *Agent) Wait() error {
	<-a.done
	return a.fault
}

// Stop stops the agent. If leave is set, the agent first announces that it is leaving permanently.
// Leaving removes the node from the catalog and removes a server from the voters.
func (a *Agent) Stop(ctx context.Context, leave bool) error {
	if leave && a.ctx.Err() == nil {
		a.log.Info("leaving the cluster", "node", a.config.Name)
		if err := a.discovery.Load().Agent().Leave(ctx); err != nil {
			a.log.Warn("failed to notify the other agents", "error", err)
		}
	}
	a.cancel(errStopped)
	return a.Wait()
}

// end closes all components in order, and returns the reason why the agent stopped.
func (a *Agent) end() error {
	cause := context.Cause(a.ctx)
	a.log.Info("closing the agent", "node", a.config.Name, "data-dir", a.data.Root())
	a.reopenMu.Lock()
	a.discovery.Load().Drain()
	a.reopenMu.Unlock()
	if errors.Is(cause, errStopped) || errors.Is(cause, errLeft) {
		cause = nil
	}
	return errors.Join(member.Advise(cause), a.closeParts())
}

// closeParts closes all open components in reverse order.
func (a *Agent) closeParts() error {
	errs := []error{a.seal.Close()}
	a.membershipWork.Wait()
	if n := a.member.Load(); n != nil {
		stop, cancel := node.StopContext()
		errs = append(errs, ignoreRemoved(n.Stop(stop)))
		cancel()
	}
	for _, g := range a.gates {
		errs = append(errs, listeners.IgnoreClosed(g.Close()))
	}
	if a.peers != nil {
		errs = append(errs, a.peers.from.Close())
	}
	if f := a.discovery.Load(); f != nil {
		errs = append(errs, f.Close())
	}
	if a.client != nil {
		a.client.Close()
	}
	a.owned.Wait()
	if a.pid != "" {
		errs = append(errs, os.Remove(a.pid))
	}
	if a.data != nil {
		errs = append(errs, a.data.Close())
	}
	return errors.Join(errs...)
}

func ignoreRemoved(err error) error {
	if errors.Is(err, replica.ErrRemoved) {
		return nil
	}
	return err
}

// ErrNoReload means that a reload was refused.
var ErrNoReload = fault.New(fault.Invalid, "the configuration cannot be reloaded")

// Reload rereads the configuration and applies changes to services, checks, ACL tokens, the log
// level and TLS files. Other changes require a restart.
func (a *Agent) Reload(ctx context.Context) error {
	if a.hooks.Reread == nil {
		return ErrNoReload.WithHint("the agent was started without configuration files")
	}
	c, err := a.hooks.Reread()
	if err != nil {
		return fmt.Errorf("reload: %w", err)
	}
	a.reopenMu.Lock()
	defer a.reopenMu.Unlock()
	a.reloadTokens(&c.Consul.ACL)
	if err := a.discovery.Load().Reload(ctx, c.Consul.Services, c.Consul.Checks); err != nil {
		return fmt.Errorf("reload: %w", err)
	}
	a.config.Consul.Services, a.config.Consul.Checks = c.Consul.Services, c.Consul.Checks // for reopenDiscovery
	if a.hooks.SetLevel != nil {
		if err := a.hooks.SetLevel(c.Log.Level); err != nil {
			return err
		}
	}
	a.tickTLS()
	a.log.Info("reloaded services, checks, ACL tokens, the log level and TLS files; other changes require a restart")
	return nil
}

// insecureSettings lists the settings that are less secure than Holdfast's defaults.
func (a *Agent) insecureSettings() []string {
	out := append(a.insecureACLSettings(), node.InsecureStorage(a.config, a.data)...)
	for _, i := range []*authn.Identity{a.rpc, a.web, a.serverCAs} {
		if i != nil {
			out = append(out, i.Weaknesses()...)
		}
	}
	for _, g := range a.gates {
		out = append(out, g.Weaknesses()...)
	}
	if f := a.discovery.Load(); f != nil {
		out = append(out, f.Weaknesses()...)
	}
	if a.acl.tokens.Enabled() { // clients of the HTTP API are identified by their tokens
		out = slices.DeleteFunc(out, func(s string) bool {
			return strings.HasPrefix(s, authn.DiscoverySide.String()+" side: clients present no certificate")
		})
	}
	out = append(out, a.plaintextSettings()...)
	slices.Sort(out)
	return slices.Compact(out)
}

// debug returns the parts of the configuration that agent/self shows. The method contains no
// secrets.
func (a *Agent) debug() map[string]any {
	c, site := a.config.Consul, a.site()
	return map[string]any{
		"AdvertiseAddrLAN": c.Host, "BindAddr": c.Bind, "Bootstrap": c.Bootstrap, "BootstrapExpect": c.Expect, "Datacenter": site.Datacenter, "DataDir": a.data.Root(),
		"DNSDomain": site.Domain + ".", "DNSAddrs": c.DNS, "HTTPAddrs": c.HTTP, "HTTPSAddrs": c.HTTPS, "EnableRemoteScriptChecks": c.Scripts, "EnableLocalScriptChecks": c.LocalScripts,
		"LeaveOnTerm": c.LeaveOnTerm, "SkipLeaveOnInt": !c.LeaveOnInt, "NodeID": c.NodeID, "NodeName": a.config.Name, "ServerMode": c.Server, "SerfPortLAN": c.GossipPort, "ServerPort": c.RPCPort,
		"SerfAdvertiseAddrLAN": "tcp://" + net.JoinHostPort(c.Host, strconv.Itoa(c.GossipPort)),
		"EncryptedGossip":      a.discovery.Load().Agent().Encrypted(), "EncryptedRPC": a.requiresTLS(), "Weakenings": a.insecureSettings(),
		"ACLsEnabled": c.ACL.Enabled, "ACLResolverSettings": map[string]any{"ACLsEnabled": c.ACL.Enabled, "ACLDefaultPolicy": a.defaultPolicy(), "ACLDownPolicy": a.downPolicy()},
		"ConsulConfig": "docs/compat/consul-config.md",
	}
}

// writePid writes the process ID to the configured PID file.
func (a *Agent) writePid(context.Context) error {
	name := a.config.Consul.PidFile
	if name == "" {
		return nil
	}
	if err := os.WriteFile(name, []byte(strconv.Itoa(os.Getpid())+"\n"), 0o644); err != nil {
		return fmt.Errorf("pid_file: %w", err)
	}
	a.pid = name
	return nil
}

// runningCore returns the core and ID of the running member, or nil if there is none.
func (a *Agent) runningCore() (*core.Core, uint64) {
	if n := a.member.Load(); n != nil {
		return n.Core, n.MemberID()
	}
	return nil, 0
}
