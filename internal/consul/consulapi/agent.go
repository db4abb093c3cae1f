package consulapi

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"runtime/debug"
	"slices"
	"strconv"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
)

// agentMetrics returns this agent's metrics in JSON or Prometheus format.
func (c *call) agentMetrics() error {
	m := c.api.o.Metrics
	if m == nil {
		return refuse(http.StatusNotImplemented, "`holdfast server` does not serve metrics in Consul's format; scrape its own metrics at --listen-metrics (docs/cluster/alerts.md)")
	}
	if c.query.Get("format") != "prometheus" {
		summary, err := m.Summary()
		if err != nil {
			return err
		}
		return c.ok(summary)
	}
	text := m.Text()
	if text == nil {
		return refuse(http.StatusUnsupportedMediaType, "Prometheus is not enabled since its retention time is not positive: set telemetry.prometheus_retention_time")
	}
	text.ServeHTTP(c.w, c.r)
	return nil
}

// agentSelf describes this agent. Programs that discover services ask it for the datacenter, so a
// subject that may read only the node gets the two names that the catalog also shows. ACL tokens
// need agent:read, as in Consul.
func (c *call) agentSelf() error {
	if err := c.identify(c.r.Context(), true); err != nil {
		return err
	}
	o, onlyNames := &c.api.o, false
	err := c.confirmed(func() error {
		isSubject := c.caller.View.Subject(&c.caller.Who) != nil
		onlyNames = isSubject && c.caller.MayRead(policy.Node, o.Node) && !c.caller.MayRead(policy.Agent, o.Node)
		if onlyNames {
			return nil
		}
		return c.check(policy.Read, policy.Agent, o.Node)
	})
	switch {
	case err != nil:
		return err
	case onlyNames:
		return c.ok(map[string]map[string]string{"Config": {"Datacenter": o.Datacenter, "NodeName": o.Node}})
	}
	return c.agentSettings()
}

// agentSettings returns the full description of this agent. The response exposes no configuration
// other than Options.Telemetry and the result of Options.Debug.
func (c *call) agentSettings() error {
	a := c.api
	// Nomad places jobs by the first three fields, and there is no service mesh. Netdata reads
	// Prometheus metrics unless their retention is "0s".
	t := a.o.Telemetry
	t.Prefix = cmp.Or(t.Prefix, "consul")
	shown := map[string]any{"ConnectEnabled": false, "GRPCPort": -1, "GRPCTLSPort": -1, "DisableCoordinates": true, "Telemetry": map[string]any{
		"MetricsPrefix": t.Prefix, "DisableHostname": t.DisableHostname, "PrometheusOpts": map[string]string{"Expiration": t.Retention.String(), "Name": t.Prefix},
	}}
	if a.o.Debug != nil {
		maps.Copy(shown, a.o.Debug())
	}
	n := a.o.Agent.Node()
	revision, date := buildInfo()
	type config struct {
		Datacenter, PrimaryDatacenter, NodeName, NodeID string
		Server                                          bool
		Version, Revision, BuildDate                    string
	}
	return c.ok(struct {
		Config      config
		DebugConfig map[string]any
		Member      consultypes.Member
		Stats       map[string]map[string]string
		Meta        map[string]string
	}{
		config{a.o.Datacenter, a.o.Datacenter, a.o.Node, a.o.NodeID, a.o.Server, a.o.Version, revision, date},
		shown,
		a.o.Agent.Self(),
		c.stats(),
		n.Meta,
	})
}

// agentVersion returns the Consul API version and the commit that the binary was built from.
func (c *call) agentVersion() error {
	out := struct{ SHA, BuildDate, HumanVersion, FIPS string }{HumanVersion: c.api.o.Version}
	out.SHA, out.BuildDate = buildInfo()
	return c.ok(out)
}

// buildInfo returns the commit that the binary was built from and its date, if they are known.
func buildInfo() (revision, date string) {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			switch s.Key {
			case "vcs.revision":
				revision = s.Value
			case "vcs.time":
				date = s.Value
			}
		}
	}
	return revision, date
}

// lanOnly rejects requests for the WAN pool, which spans datacenters.
func (c *call) lanOnly() error {
	wan, err := c.flag("wan")
	if err == nil && wan {
		err = refuse(http.StatusBadRequest, "there is no WAN pool: this build supports only one datacenter")
	}
	return err
}

// agentMembers lists the gossip members. With a single datacenter, the WAN pool consists of the
// local servers and is visible only on servers.
func (c *call) agentMembers() error {
	wan, err := c.flag("wan")
	if err != nil {
		return err
	}
	if s := c.query.Get("segment"); s != "" && s != "_all" {
		return refuse(http.StatusBadRequest, "Invalid query parameter: \"segment\" - network segments are an Enterprise feature")
	}
	out := []consultypes.Member{}
	for _, m := range c.api.o.Agent.Members() {
		if !c.shows(policy.Node, m.Name) {
			continue
		}
		if wan {
			if !c.api.o.Server || m.Tags["role"] != "consul" {
				continue
			}
			m.Name += "." + c.api.o.Datacenter
		}
		out = append(out, m)
	}
	out, err = applyFilter(c.query.Get("filter"), out)
	if err != nil {
		return err
	}
	return c.ok(out)
}

func (c *call) agentJoin() error {
	if err := c.needName("Missing address to join"); err != nil {
		return err
	}
	if err := c.lanOnly(); err != nil {
		return err
	}
	if _, err := c.api.o.Agent.Join([]string{c.name}); err != nil {
		return c.gossipFailed(err)
	}
	return c.done()
}

// gossipFailed passes the text of a gossip error to the client, because it names what could not be
// reached.
func (c *call) gossipFailed(err error) error {
	if _, ok := errors.AsType[*agent.Error](err); ok {
		return err
	}
	return refuse(http.StatusInternalServerError, "%v", err)
}

func (c *call) agentLeave() error {
	if err := c.api.o.Agent.Leave(c.r.Context()); err != nil {
		return c.gossipFailed(err)
	}
	// Without a length, the response would be complete only after this handler has returned.
	c.w.Header().Set("Content-Length", "0")
	if err := c.done(); err != nil {
		return err
	}
	_ = http.NewResponseController(c.w).Flush() // flush the response before the listener is closed
	if c.api.o.Left != nil {
		c.api.o.Left()
	}
	return nil
}

func (c *call) agentForceLeave() error {
	if err := c.needName("Missing node name"); err != nil {
		return err
	}
	if err := c.lanOnly(); err != nil {
		return err
	}
	prune, err := c.flag("prune")
	if err != nil {
		return err
	}
	if err := c.approve(agentapi.ForceLeave, c.name); err != nil { // last, because the status then stops reporting the agent
		return err
	}
	if err := c.api.o.Agent.ForceLeave(c.name, prune); err != nil {
		return c.gossipFailed(err)
	}
	return c.done()
}

func (c *call) agentReload() error {
	if c.api.o.Reload == nil {
		return refuse(http.StatusNotImplemented, "nothing to reload: this agent was not started from configuration files")
	}
	if err := c.api.o.Reload(c.r.Context()); err != nil {
		return c.gossipFailed(err)
	}
	return c.done()
}

// change applies a change to the agent's services or checks, and writes the response.
func (c *call) change(apply func() error) error {
	if err := c.confirmed(apply); err != nil {
		return err
	}
	return c.done()
}

// enabled parses ?enable, which the maintenance endpoints require.
func (c *call) enabled() (bool, error) {
	v := c.query.Get("enable")
	if v == "" {
		return false, refuse(http.StatusBadRequest, "Missing value for enable")
	}
	on, err := strconv.ParseBool(v)
	if err != nil {
		return false, refuse(http.StatusBadRequest, "Invalid value for enable: %q", v)
	}
	return on, nil
}

func (c *call) agentMaintenance() error {
	on, err := c.enabled()
	if err != nil {
		return err
	}
	return c.change(func() error { return c.api.o.Agent.NodeMaintenance(c.r.Context(), c, on, c.query.Get("reason")) })
}

func (c *call) agentServiceMaintenance() error {
	if err := c.needName("Missing service ID"); err != nil {
		return err
	}
	on, err := c.enabled()
	if err != nil {
		return err
	}
	return c.change(func() error {
		return c.api.o.Agent.ServiceMaintenance(c.r.Context(), c, c.name, on, c.query.Get("reason"))
	})
}

func (c *call) agentServices() error {
	f, err := compile(c.query.Get("filter"), agentService{})
	if err != nil {
		return err
	}
	out := map[string]agentService{}
	for _, s := range c.api.o.Agent.Services() {
		if !c.shows(policy.Service, s.Name) {
			continue
		}
		w := c.api.wireOwnService(&s.Service)
		ok, err := f.matches(w)
		if err != nil {
			return err
		}
		if ok {
			out[w.ID] = w
		}
	}
	return c.ok(out)
}

// agentService returns one service. If ?hash is set, the request blocks until the service changes.
func (c *call) agentService() error {
	if err := c.parseWaiting(); err != nil {
		return err
	}
	known := c.query.Get("hash")
	ctx := c.r.Context()
	if known != "" {
		release, err := c.beginWait()
		if err != nil {
			return err
		}
		defer release()
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.api.jittered(c.read.wait))
		defer cancel()
	}
	for {
		changed := c.api.o.Agent.Changed() // subscribe before reading, so that no change is missed
		s, ok := c.api.o.Agent.Service(c.name)
		if !ok {
			return refuse(http.StatusNotFound, "unknown service ID: %s", c.name)
		}
		if err := c.require(policy.Read, policy.Service, s.Name); err != nil {
			return err
		}
		w := c.api.wireOwnService(&s.Service)
		w.ContentHash = w.contentHash()
		if w.ContentHash != known || ctx.Err() != nil {
			c.w.Header().Set("X-Consul-Contenthash", w.ContentHash)
			return c.ok(w)
		}
		if err := c.pause(ctx, changed); err != nil {
			return err
		}
	}
}

func (c *call) agentServiceRegister() error {
	replace, err := c.flag("replace-existing-checks")
	if err != nil {
		return err
	}
	var def agent.ServiceDefinition
	if err := c.decode(&def, false); err != nil {
		return err
	}
	if err := c.refuseToken("service", def.Token); err != nil {
		return err
	}
	checks := slices.Clone(def.Checks)
	if def.Check != nil {
		checks = append(checks, *def.Check)
	}
	if err := c.permitAliases(checks...); err != nil {
		return err
	}
	if isUnspecified(def.Address) {
		return refuse(http.StatusBadRequest, unspecifiedAddress, def.Address)
	}
	return c.change(func() error { return c.api.o.Agent.RegisterService(c.r.Context(), c, def, replace) })
}

func (c *call) agentServiceDeregister() error {
	if err := c.needName("Missing service ID"); err != nil {
		return err
	}
	return c.change(func() error { return c.api.o.Agent.DeregisterService(c.r.Context(), c, c.name) })
}

// localChecks returns the agent's checks, sorted by ID.
func (c *call) localChecks() []consultypes.Check {
	var out []consultypes.Check
	for _, k := range c.api.o.Agent.Checks() {
		out = append(out, wireCheck(&k.Check))
	}
	return out
}

// showsCheck reports whether the caller may read a check of this agent. As in Consul, a service's
// check requires no permission on the node here.
func (c *call) showsCheck(k *consultypes.Check) bool {
	if k.ServiceID != "" {
		return c.shows(policy.Service, k.ServiceName)
	}
	return c.shows(policy.Node, k.Node)
}

func (c *call) agentChecks() error {
	checks, err := applyFilter(c.query.Get("filter"), slices.DeleteFunc(c.localChecks(), func(k consultypes.Check) bool { return !c.showsCheck(&k) }))
	if err != nil {
		return err
	}
	out := make(map[string]consultypes.Check, len(checks))
	for _, k := range checks {
		out[k.CheckID] = k
	}
	return c.ok(out)
}

func (c *call) agentCheckRegister() error {
	var def agent.CheckDefinition
	if err := c.decode(&def, false); err != nil {
		return err
	}
	if err := c.refuseToken("check", def.Token); err != nil {
		return err
	}
	if err := c.permitAliases(def); err != nil {
		return err
	}
	return c.change(func() error { return c.api.o.Agent.RegisterCheck(c.r.Context(), c, def) })
}

func (c *call) agentCheckDeregister() error {
	if err := c.needName("Missing check ID"); err != nil {
		return err
	}
	return c.change(func() error { return c.api.o.Agent.DeregisterCheck(c.r.Context(), c, c.name) })
}

func (c *call) agentCheckPass() error { return c.ttl("passing", c.query.Get("note")) }
func (c *call) agentCheckWarn() error { return c.ttl("warning", c.query.Get("note")) }
func (c *call) agentCheckFail() error { return c.ttl("critical", c.query.Get("note")) }

func (c *call) agentCheckUpdate() error {
	var update struct{ Status, Output string }
	if err := c.decode(&update, false); err != nil {
		return err
	}
	if !slices.Contains([]string{"passing", "warning", "critical"}, update.Status) {
		return refuse(http.StatusBadRequest, "Invalid check status: '%s'", update.Status)
	}
	return c.ttl(update.Status, update.Output)
}

func (c *call) ttl(status, output string) error {
	if err := c.needName("Missing check ID"); err != nil {
		return err
	}
	return c.change(func() error { return c.api.o.Agent.UpdateTTL(c.r.Context(), c, c.name, status, output) })
}
