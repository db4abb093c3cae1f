package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/layout"
)

// Imported is the state that an agent takes over from Consul.
type Imported struct {
	Services map[string]ServiceDefinition // by ID, without checks
	Checks   map[string]CheckDefinition   // by ID; a maintenance check has no type
	Results  map[string]TTLResult         // by check ID, also for checks in the configuration
	Keys     [][]byte                     // the gossip keyring, primary key first
	Members  []string                     // the gossip addresses of other agents
}

// TTLResult is the last update of a TTL check.
type TTLResult struct {
	Status, Output string
	Expires        time.Time
}

// Screen removes the services that an agent would reject, and describes each change. A check that
// cannot run becomes a critical TTL check, because its service would look healthy without it.
// scripts is the value of enable_script_checks.
func (m *Imported) Screen(scripts bool) (problems []string) {
	neverCalled := func(context.Context, net.Conn, TLSTarget) (net.Conn, error) { return nil, errors.ErrUnsupported }
	a := &Agent{o: Options{Scripts: scripts, Secure: neverCalled}}
	omitted := map[string]bool{}
	for _, id := range sortedKeys(m.Services) {
		err := validateService(m.Services[id])
		if id == ConsulService {
			err = errors.New("the ID is reserved for Consul servers")
		}
		if err != nil {
			problems = append(problems, fmt.Sprintf("the service %q and its checks are omitted: %v", id, err))
			omitted[id] = true
			delete(m.Services, id)
		}
	}
	for _, id := range sortedKeys(m.Checks) {
		c := m.Checks[id]
		if omitted[c.ServiceID] || id == SerfHealth {
			delete(m.Checks, id)
			continue
		}
		if c.kind() == "" && (id == consultypes.NodeMaintenanceID || id == consultypes.ServiceMaintenanceID+c.ServiceID) {
			m.Checks[id] = CheckDefinition{ID: id, Name: c.Name, Notes: c.Notes, ServiceID: c.ServiceID, Token: c.Token, Status: Critical}
			continue
		}
		if err := a.check(&c, false); err != nil {
			problems = append(problems, fmt.Sprintf("the check %q stays critical until it is replaced or deregistered: %v", id, err))
			c = CheckDefinition{
				ID: id, Name: c.Name, ServiceID: c.ServiceID, Token: c.Token, TTL: Duration(time.Minute),
				Notes: "Holdfast cannot run this check from Consul: " + err.Text,
			}
			delete(m.Results, id)
		}
		m.Checks[id] = c
	}
	return problems
}

// Store replaces the registrations in d, and can be repeated after an interruption. As in Consul,
// the keyring takes precedence over configuredKey, which is the value of encrypt or nil.
func (m *Imported) Store(d Documents, configuredKey []byte, now time.Time) error {
	documents := map[string]any{layout.GossipMembers: m.Members}
	for id, def := range m.Services {
		documents[documentName(layout.AgentService, id)] = def
	}
	for id, def := range m.Checks {
		documents[documentName(layout.AgentCheck, id)] = def
	}
	current := slices.DeleteFunc(sortedKeys(m.Results), func(id string) bool { return !m.Results[id].Expires.After(now) })
	for _, id := range current {
		r := m.Results[id]
		documents[documentName(layout.CheckResult, id)] = observation{Status: r.Status, Output: r.Output, Since: now, Expires: r.Expires}
	}
	// The first start deletes the results in Configured whose check does not exist.
	documents[layout.AgentIndex] = index{Services: sortedKeys(m.Services), Checks: sortedKeys(m.Checks), Configured: current}
	if len(m.Keys) > 0 {
		ring := storedKeyring{Keys: m.Keys}
		if configuredKey != nil {
			ring.Configured = keyHash(configuredKey)
		}
		documents[layout.GossipKeys] = ring
	}
	for _, name := range sortedKeys(documents) {
		if err := d.StoreJSON(name, documents[name]); err != nil {
			return err
		}
	}
	return nil
}
