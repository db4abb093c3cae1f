package consulagent

import (
	"context"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/consul/dnsapi"
	"holdfast.dev/holdfast/internal/consul/telemetry"
	"holdfast.dev/holdfast/internal/server/health"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
)

// This file periodically reports the agent's state as metrics. Requests are counted as they happen,
// in measured.go.

// The reporting period is shorter than an interval of the JSON metrics format, so that every
// interval contains the values.
const (
	measurePeriod = 5 * time.Second
	countPeriod   = 2 // the catalog is counted once per this many reports
)

// openMetrics creates the metrics. The process and Holdfast metrics are served alongside Consul's.
func (a *Agent) openMetrics(context.Context) error {
	own := prometheus.NewRegistry()
	for _, c := range []prometheus.Collector{collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), health.Collector(a.collectNeeds)} {
		if err := own.Register(c); err != nil {
			return err
		}
	}
	var err error
	a.metrics, err = telemetry.New(a.config.Consul.Telemetry, a.env.Now, func() []prometheus.Gatherer {
		if n := a.member.Load(); n != nil {
			return []prometheus.Gatherer{own, n.Metrics()}
		}
		return []prometheus.Gatherer{own}
	})
	return err
}

// collectNeeds exports holdfast_needs, unless the agent's member exports it for the whole cluster.
func (a *Agent) collectNeeds(w health.MetricWriter) {
	if a.member.Load() == nil {
		w.NoServers(a.cutOff.Load())
	}
}

// measured returns this agent's directory, wrapped to record metrics.
func (a *Agent) measured() consulapi.Directory {
	if !a.config.Consul.Server {
		return client{agentDirectory{a}, a.metrics}
	}
	return server{agentDirectory{a}, a.metrics, &a.blocking, false}
}

// measureDNS returns o with a hook that records metrics for DNS responses.
func (a *Agent) measureDNS(o dnsapi.Options) dnsapi.Options {
	o.Answered = func(reverse bool, began time.Time) {
		name := "dns.domain_query"
		if reverse {
			name = "dns.ptr_query"
		}
		a.metrics.Since(began, name, "node", a.config.Name)
	}
	return o
}

// keepMeasuring reports metrics until the agent stops.
func (a *Agent) keepMeasuring() {
	counters := []string{"client.rpc", "client.rpc.failed"}
	if a.config.Consul.Server {
		counters = []string{"rpc.request", "rpc.request_error", "rpc.query", "raft.apply", "raft.state.leader"}
	}
	for _, name := range counters {
		a.metrics.Count(0, name)
	}
	var progress raftProgress
	i := 0
	for range wait.NowAndEvery(a.ctx, measurePeriod) {
		a.metrics.Runtime()
		a.metrics.Gauge(float64(a.discovery.Load().Agent().Refused()), "agent.refused_changes")
		if a.member.Load() == nil {
			a.findServers()
		}
		if n := a.voter(); n != nil {
			s := n.Raft()
			entries, elected := progress.advance(n, s)
			if s.Self {
				a.metrics.Count(entries, "raft.apply")
			}
			if elected {
				a.metrics.Count(1, "raft.state.leader")
			}
			a.measureMember(s)
			if i%countPeriod == 0 {
				a.countCatalog(n.Core)
			}
		}
		i++
	}
}

// findServers checks whether any server is reachable by requesting the server list.
func (a *Agent) findServers() {
	ctx, cancel := context.WithTimeout(a.ctx, measurePeriod)
	defer cancel()
	_, err := a.client.Servers(ctx, a.system)
	if a.ctx.Err() == nil && a.cutOff.Swap(err != nil) && err == nil {
		a.gossiper().Resync()
	}
}

// measureMember reports this server's view of Raft and the cluster.
func (a *Agent) measureMember(s replica.Status) {
	leads := 0.0
	healthy, tolerance := math.NaN(), math.NaN() // known only on the leader
	if s.Self {
		leads = 1
		healthy, tolerance = a.measureHealth()
	}
	a.metrics.Gauge(leads, "server.isLeader")
	a.metrics.Gauge(healthy, "autopilot.healthy")
	a.metrics.Gauge(tolerance, "autopilot.failure_tolerance")
	a.metrics.Gauge(float64(s.Applied), "raft.applied_index")
	a.metrics.Gauge(float64(s.Last), "raft.last_index")
	a.metrics.Gauge(float64(a.blocking.Load()), "rpc.queries_blocking")
	servers, clients := 0, 0
	for _, m := range a.gossipMembers() {
		switch {
		case m.Status != agent.MemberAlive:
		case m.Tags["role"] == "consul":
			servers++
		default:
			clients++
		}
	}
	dc := a.site().Datacenter
	a.metrics.Gauge(float64(servers), "members.servers", "datacenter", dc)
	a.metrics.Gauge(float64(clients), "members.clients", "datacenter", dc)
}

// raftProgress converts successive samples of a member's status to counter increments.
type raftProgress struct {
	member *node.Node
	before replica.Status
}

// advance returns the number of entries that n has appended as the leader since the previous sample,
// and whether n has been elected since then. The first sample of a member covers the time since that
// member started.
func (p *raftProgress) advance(n *node.Node, s replica.Status) (entries int, elected bool) {
	var before replica.Status
	if p.member == n {
		before = p.before
	}
	p.member, p.before = n, s
	if !s.Self {
		return 0, false
	}
	return int(appended(s) - appended(before)), !before.Self || before.Term != s.Term
}

// appended returns the number of proposals that a leader has appended, including forwarded
// proposals.
func appended(s replica.Status) uint64 { return s.Counters.Proposals + s.Counters.ForwardedIn }

// measureHealth returns Autopilot's view on the leader: 1 if all servers are healthy, and the
// number of voters that can fail.
func (a *Agent) measureHealth() (healthy, tolerance float64) {
	own, err := a.ownCore()
	if err != nil {
		return math.NaN(), math.NaN()
	}
	c, err := own.Membership.Autopilot(a.ctx, a.system, true)
	if err != nil {
		return math.NaN(), math.NaN()
	}
	if c.Healthy() {
		healthy = 1
	}
	return healthy, float64(c.FailureTolerance())
}

// countCatalog reports the size of the catalog and of the key-value store.
func (a *Agent) countCatalog(c *core.Core) {
	dc := a.config.Consul.Datacenter
	look := func(k catalog.Kind) (core.Answer, bool) {
		found, err := c.Lookups.Lookup(a.ctx, a.system, core.LookupRequest{Query: catalog.Query{Kind: k}, Serializable: true})
		return found, err == nil
	}
	if nodes, ok := look(catalog.QueryNodes); ok {
		a.metrics.Gauge(float64(len(nodes.Nodes)), "state.nodes", "datacenter", dc)
	}
	if services, ok := look(catalog.QueryServiceNames); ok {
		a.metrics.Gauge(float64(len(services.Names)), "state.services", "datacenter", dc)
		a.metrics.Gauge(float64(len(services.Services)), "state.service_instances", "datacenter", dc)
	}
	a.metrics.Gauge(float64(c.ConsulKVCount()), "state.kv_entries", "datacenter", dc)
}
