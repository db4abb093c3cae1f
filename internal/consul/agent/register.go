package agent

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// syncTimeout is how long a registration waits for the catalog write before leaving it to
// anti-entropy.
const syncTimeout = 10 * time.Second

// RegisterService adds or replaces a service and its checks. If replaceChecks is set, the service's
// other checks are removed. The service is in the catalog when RegisterService returns. If the
// catalog is unreachable, anti-entropy syncs the service later. A check inherits the status of an
// existing check with the same ID.
func (a *Agent) RegisterService(ctx context.Context, by Requester, def ServiceDefinition, replaceChecks bool) error {
	def.Token = cmp.Or(def.Token, by.Token())
	s, checks, err := a.service(def, false)
	if err != nil {
		return err
	}
	if err := a.addService(by, def, s, checks, false, replaceChecks); err != nil {
		return err
	}
	a.syncNow(ctx)
	return nil
}

// addService adds a validated definition.
func (a *Agent) addService(by Requester, def ServiceDefinition, s *catalog.Service, checks []*CheckDefinition, local, replaceChecks bool) error {
	def.ID, def.Check, def.Checks = s.ID, nil, nil
	a.mu.Lock()
	defer a.mu.Unlock()
	if s.ID == ConsulService {
		return invalid("Invalid service: the ID %q is reserved for Consul servers", s.ID)
	}
	if err := cmp.Or(by.MayWrite(policy.Service, s.Name), a.permitServiceLocked(by, s.ID)); err != nil {
		return err
	}
	for _, c := range checks {
		if err := a.permitCheckLocked(by, c.ID); err != nil {
			return err
		}
		if err := a.confine(by, c); err != nil {
			return err
		}
		if existing, ok := a.mu.checks[c.ID]; ok && existing.c.ServiceID != s.ID {
			return invalid("Invalid check: the ID %q is already used by a check of another service or of the node", c.ID)
		}
	}
	entry := &service{def: def, s: *s, local: local}
	if old, ok := a.mu.services[s.ID]; ok {
		if old.s.EnableTagOverride && s.EnableTagOverride && slices.Equal(old.def.Tags, def.Tags) {
			entry.s.Tags, entry.tagsChanged = old.s.Tags, old.tagsChanged // keep the tags from the catalog
		} else {
			entry.tagsChanged = true
		}
		entry.synced = old.synced && sameService(&old.s, &entry.s)
	}
	if !local {
		if err := a.persistService(entry); err != nil {
			return err
		}
	} else if err := a.forgetService(s.ID); err != nil { // a definition in the configuration replaces an API registration
		return err
	}
	a.mu.services[s.ID] = entry
	delete(a.mu.goneServices, s.ID)
	if err := a.adoptLocked(); err != nil {
		return err
	}
	named := map[string]bool{consultypes.ServiceMaintenanceID + s.ID: true}
	for _, c := range checks {
		named[c.ID] = true
		if err := a.addCheckLocked(c, local); err != nil {
			return err
		}
	}
	for _, id := range sortedKeys(a.mu.checks) {
		c := a.mu.checks[id]
		if c.c.ServiceID != s.ID {
			continue
		}
		if replaceChecks && !named[id] {
			if err := a.dropCheckLocked(by, id); err != nil {
				return err
			}
			continue
		}
		if c.c.ServiceName != s.Name || !slices.Equal(c.c.ServiceTags, entry.s.Tags) {
			c.c.ServiceName, c.c.ServiceTags = s.Name, entry.s.Tags
			c.touch()
		}
	}
	a.changedLocked()
	return nil
}

func unknownService(id string) *Error {
	return &Error{Kind: fault.NotFound, Text: fmt.Sprintf("Unknown service ID %q. Ensure that the service ID is passed, not the service name.", id)}
}

func unknownCheck(id string) *Error {
	return &Error{Kind: fault.NotFound, Text: fmt.Sprintf("Unknown check ID %q. Ensure that the check ID is passed, not the check name.", id)}
}

// DeregisterService removes a service and its checks.
func (a *Agent) DeregisterService(ctx context.Context, by Requester, id string) error {
	a.mu.Lock()
	err := a.permitServiceLocked(by, id)
	if err == nil {
		err = a.dropServiceLocked(by, id)
	}
	a.mu.Unlock()
	if err != nil {
		return err
	}
	a.syncNow(ctx)
	return nil
}

func (a *Agent) dropServiceLocked(by Requester, id string) error {
	s, ok := a.mu.services[id]
	if !ok {
		return unknownService(id)
	}
	checks := slices.DeleteFunc(sortedKeys(a.mu.checks), func(check string) bool { return a.mu.checks[check].c.ServiceID != id })
	if err := a.forgetResults(checks...); err != nil {
		return err
	}
	a.mu.goneServices[id] = a.removerOf(by, a.credentialOf(s.def.Token, s.local, false)) // stored with the index
	err := a.forgetService(id)
	for _, check := range checks {
		if err == nil {
			err = a.dropDefinitionLocked(by, check)
		}
	}
	if err != nil {
		delete(a.mu.goneServices, id)
		return err
	}
	delete(a.mu.services, id)
	a.changedLocked()
	return nil
}

// RegisterCheck adds or replaces a check. The check inherits the status of an existing check with
// the same ID, even if the type differs.
func (a *Agent) RegisterCheck(ctx context.Context, by Requester, def CheckDefinition) error {
	if err := a.registerCheck(by, def, false); err != nil {
		return err
	}
	a.syncNow(ctx)
	return nil
}

func (a *Agent) registerCheck(by Requester, def CheckDefinition, local bool) error {
	def.ID = cmp.Or(def.ID, def.CheckID, def.Name)
	if def.Name == "" {
		return invalid("Missing check name")
	}
	if def.Status != "" && !validStatus(def.Status) {
		return invalid("Bad check status")
	}
	if err := a.check(&def, local); err != nil {
		return prefixed("Invalid check: ", err)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if def.ServiceID != "" && a.mu.services[def.ServiceID] == nil {
		return &Error{Kind: fault.NotFound, Text: fmt.Sprintf("ServiceID %q does not exist", def.ServiceID), Hint: "register the service first"}
	}
	if err := cmp.Or(a.permitOwnerLocked(by, def.ServiceID), a.permitCheckLocked(by, def.ID)); err != nil {
		return err
	}
	if err := a.confine(by, &def); err != nil {
		return err
	}
	def.Token = cmp.Or(def.Token, by.Token())
	if s := a.mu.services[def.ServiceID]; s != nil && local {
		def.Token = cmp.Or(def.Token, s.def.Token)
	}
	if err := a.addCheckLocked(&def, local); err != nil {
		return err
	}
	a.changedLocked()
	return nil
}

// addCheckLocked adds a validated definition and starts the check if the agent is running.
func (a *Agent) addCheckLocked(def *CheckDefinition, local bool) error {
	if catalog.IsSerfHealth(def.ID) {
		return invalid("Invalid check: the ID %q is reserved for the built-in node health check", def.ID)
	}
	c := a.newCheck(def, local)
	if def.DeregisterCriticalServiceAfter != 0 && time.Duration(def.DeregisterCriticalServiceAfter) < minDeregisterAfter {
		a.o.Log.Warn("DeregisterCriticalServiceAfter is below the minimum; using one minute", "check", def.ID)
	}
	old, replaces := a.mu.checks[def.ID]
	if replaces {
		if old.c.ServiceID == c.c.ServiceID {
			c.c.Status, c.c.Output, c.hasResult, c.stored, c.deferUntil = old.c.Status, old.c.Output, old.hasResult, old.stored, old.deferUntil
			c.synced = old.synced && sameCheck(&old.c, &c.c, true)
		} else if err := a.forget(layout.CheckResult, def.ID); err != nil { // the stored result belongs to another service
			return err
		}
	}
	if !local {
		if err := a.persistCheck(c); err != nil {
			return err
		}
	} else if err := a.forgetDefinition(def.ID); err != nil {
		return err
	}
	if replaces { // only now, because a check that stays registered after an error must keep running
		a.stopLocked(old)
	}
	a.mu.checks[def.ID] = c
	delete(a.mu.goneChecks, def.ID)
	a.startLocked(c)
	return nil
}

// newCheck creates a check from a validated definition and restores its stored result.
func (a *Agent) newCheck(def *CheckDefinition, local bool) *check {
	c := &check{def: def, local: local, c: catalog.Check{
		Node: a.o.Node.Name, ID: def.ID, Name: def.Name, Status: def.Status, Notes: def.Notes, ServiceID: def.ServiceID,
		Type: def.kind(), Interval: def.Interval.text(), Timeout: def.Timeout.text(),
	}}
	if c.c.Type == "" { // a maintenance check has a status but no probe
		c.c.Type = typeMaintenance
	}
	if s := a.mu.services[def.ServiceID]; s != nil {
		c.c.ServiceName, c.c.ServiceTags = s.s.Name, s.s.Tags
	}
	if _, existing := a.mu.checks[def.ID]; c.c.Type != typeMaintenance && !existing {
		c.restore(a)
	}
	return c
}

// DeregisterCheck removes a check.
func (a *Agent) DeregisterCheck(ctx context.Context, by Requester, id string) error {
	a.mu.Lock()
	if _, ok := a.mu.checks[id]; !ok {
		a.mu.Unlock()
		return unknownCheck(id)
	}
	err := a.permitCheckLocked(by, id)
	if err == nil {
		err = a.dropCheckLocked(by, id)
	}
	if err == nil {
		a.changedLocked()
	}
	a.mu.Unlock()
	if err != nil {
		return err
	}
	a.syncNow(ctx)
	return nil
}

func (a *Agent) dropCheckLocked(by Requester, id string) error {
	if err := a.forgetResults(id); err != nil {
		return err
	}
	return a.dropDefinitionLocked(by, id)
}

// dropDefinitionLocked removes a check that has no stored result.
func (a *Agent) dropDefinitionLocked(by Requester, id string) error {
	a.mu.goneChecks[id] = a.removerOf(by, a.checkCredential(a.mu.checks[id])) // stored with the index
	if err := a.forgetDefinition(id); err != nil {
		delete(a.mu.goneChecks, id)
		return err
	}
	a.stopLocked(a.mu.checks[id])
	delete(a.mu.checks, id)
	return nil
}

// ServiceMaintenance enables or disables maintenance mode for a service. An empty reason is
// replaced by Consul's default text.
func (a *Agent) ServiceMaintenance(ctx context.Context, by Requester, id string, on bool, reason string) error {
	if reason == "" {
		reason = "Maintenance mode is enabled for this service, but no reason was provided. This is a default message."
	}
	return a.maintain(ctx, by, &CheckDefinition{ID: consultypes.ServiceMaintenanceID + id, Name: maintenanceService, ServiceID: id, Notes: reason}, on)
}

// NodeMaintenance enables or disables maintenance mode for the node.
func (a *Agent) NodeMaintenance(ctx context.Context, by Requester, on bool, reason string) error {
	if reason == "" {
		reason = "Maintenance mode is enabled for this node, but no reason was provided. This is a default message."
	}
	return a.maintain(ctx, by, &CheckDefinition{ID: consultypes.NodeMaintenanceID, Name: maintenanceNode, Notes: reason}, on)
}

func (a *Agent) maintain(ctx context.Context, by Requester, def *CheckDefinition, on bool) error {
	def.Token = by.Token()
	a.mu.Lock()
	err := a.maintainLocked(by, def, on)
	a.mu.Unlock()
	if err == nil {
		a.syncNow(ctx)
	}
	return err
}

// maintainLocked adds or removes a maintenance check, which is always critical and has no probe.
func (a *Agent) maintainLocked(by Requester, def *CheckDefinition, on bool) error {
	if def.ID != consultypes.NodeMaintenanceID && a.mu.services[def.ServiceID] == nil {
		return unknownService(def.ServiceID)
	}
	if err := a.permitOwnerLocked(by, def.ServiceID); err != nil {
		return err
	}
	_, existing := a.mu.checks[def.ID]
	if existing == on {
		return nil
	}
	defer a.changedLocked()
	if !on {
		return a.dropCheckLocked(by, def.ID)
	}
	def.Status = Critical
	return a.addCheckLocked(def, false)
}

// configure adds the definitions from the configuration.
func (a *Agent) configure(services []ServiceDefinition, checks []CheckDefinition) error {
	for _, def := range services {
		s, list, err := a.service(def, true)
		if err == nil {
			err = a.addService(configuration{}, def, s, list, true, false) // Reload has already removed checks that are no longer defined
		}
		if err != nil {
			return fmt.Errorf("service %q in the configuration: %w", def.Name, err)
		}
	}
	for _, def := range checks {
		if err := a.registerCheck(configuration{}, def, true); err != nil {
			return fmt.Errorf("check %q in the configuration: %w", def.Name, err)
		}
	}
	return nil
}

// Reload replaces the definitions from the configuration. Definitions registered through the API
// are kept. An invalid definition changes nothing, but a conflict between definitions or a disk error
// can leave the reload partly applied.
func (a *Agent) Reload(ctx context.Context, services []ServiceDefinition, checks []CheckDefinition) error {
	named, namedChecks := map[string]bool{}, map[string]bool{}
	for _, def := range services {
		s, list, err := a.service(def, true)
		if err != nil {
			return fmt.Errorf("service %q in the configuration: %w", def.Name, err)
		}
		named[s.ID] = true
		for _, c := range list {
			namedChecks[c.ID] = true
		}
	}
	for _, def := range checks {
		def.ID = cmp.Or(def.ID, def.CheckID, def.Name)
		namedChecks[def.ID] = true
		if err := a.check(&def, true); err != nil {
			return fmt.Errorf("check %q in the configuration: %w", def.Name, err)
		}
	}
	if err := a.dropUnconfigured(named, namedChecks); err != nil {
		return err
	}
	if err := a.configure(services, checks); err != nil {
		return err
	}
	a.mu.Lock()
	err := a.saveIndex(func(*index) {})
	a.mu.Unlock()
	if err != nil {
		return err
	}
	a.syncNow(ctx)
	return nil
}

// dropUnconfigured removes the services and checks that the configuration no longer defines.
func (a *Agent) dropUnconfigured(services, checks map[string]bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range sortedKeys(a.mu.services) {
		if a.mu.services[id].local && !services[id] {
			if err := a.dropServiceLocked(configuration{}, id); err != nil {
				return err
			}
		}
	}
	for _, id := range sortedKeys(a.mu.checks) {
		if a.mu.checks[id].local && !checks[id] {
			if err := a.dropCheckLocked(configuration{}, id); err != nil {
				return err
			}
		}
	}
	a.changedLocked()
	return nil
}
