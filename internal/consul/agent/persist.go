package agent

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
)

// index lists the stored definitions, so that Store needs no method to list documents.
type index struct {
	Services   []string
	Checks     []string
	Configured []string // checks defined in the configuration; only their results are stored

	// These maps hold ACL tokens by ID. GoneServices and GoneChecks are the deregistrations that may
	// not have reached the catalog; an empty token stands for the agent's slots.
	ServiceTokens, CheckTokens, GoneServices, GoneChecks map[string]string `json:",omitempty"`

	// Registrants holds, by ID, who has registered each check. See Options.ConfineChecks.
	Registrants map[string]registrant `json:",omitempty"`
}

func documentName(kind, id string) string {
	sum := sha256.Sum256([]byte(id))
	return kind + hex.EncodeToString(sum[:16])
}

func (a *Agent) save(name string, v any) error {
	data, err := json.Marshal(v)
	if err == nil {
		err = a.o.Store.Store(name, data)
	}
	if err != nil {
		return persistError(err)
	}
	return nil
}

func persistError(err error) error {
	return fmt.Errorf("storing the registration: %w", errors.Join(err, fault.New(fault.Unavailable, "the agent cannot store registrations").
		WithHint("check the agent's log and its data directory")))
}

// loadDocument loads and decodes a document; ok is false if the document does not exist.
func (a *Agent) loadDocument(name string, into any) (ok bool, err error) {
	data, ok, err := a.o.Store.Load(name)
	if err != nil || !ok {
		return false, err
	}
	if err := json.Unmarshal(data, into); err != nil {
		return false, fmt.Errorf("document %s: %w", name, err)
	}
	return true, nil
}

// persistService persists a service definition. It is called before the registration takes effect.
func (a *Agent) persistService(s *service) error {
	old := a.mu.services[s.s.ID]
	def := s.def
	def.Token = a.storedToken(def.Token)
	if err := a.save(documentName(layout.AgentService, s.s.ID), def); err != nil {
		return err
	}
	if old != nil && !old.local && old.def.Token == s.def.Token {
		return nil
	}
	return a.saveIndex(func(i *index) { i.Services, i.ServiceTokens[s.s.ID] = append(i.Services, s.s.ID), s.def.Token })
}

func (a *Agent) persistCheck(c *check) error {
	id := c.def.ID
	def := *c.def
	def.Token = a.storedToken(def.Token)
	saveDefinition := func() error { return a.save(documentName(layout.AgentCheck, id), def) }

	old := a.mu.checks[id]
	if old != nil && !old.local && old.def.Token == c.def.Token && old.def.registrant == def.registrant {
		return saveDefinition()
	}
	saveEntry := func() error {
		return a.saveIndex(func(i *index) {
			i.Checks = append(i.Checks, id)
			i.CheckTokens[id] = c.def.Token
			i.Registrants[id] = def.registrant
		})
	}

	// A crash between the two writes must not leave a subject's definition in an admin's entry.
	first, second := saveDefinition, saveEntry
	if def.registrant == bySubject {
		if _, ok := a.skipped.Registrants[id]; ok { // adoptLocked may load this ID later
			a.skipped.Registrants[id] = bySubject
		}
		first, second = saveEntry, saveDefinition
	}
	if err := first(); err != nil {
		return err
	}
	return second()
}

// saveIndex builds the index, applies change to it and persists it.
func (a *Agent) saveIndex(change func(*index)) error {
	i := index{ServiceTokens: map[string]string{}, CheckTokens: map[string]string{}, GoneServices: secretsOf(a.mu.goneServices), GoneChecks: secretsOf(a.mu.goneChecks)}
	i.Registrants = map[string]registrant{}
	for _, id := range a.skipped.Services {
		i.ServiceTokens[id] = a.skipped.ServiceTokens[id]
	}
	for _, id := range slices.Concat(a.skipped.Checks, a.orphans) {
		i.CheckTokens[id] = a.skipped.CheckTokens[id]
		i.Registrants[id] = a.skipped.Registrants[id]
	}
	for id, s := range a.mu.services {
		if !s.local {
			i.Services, i.ServiceTokens[id] = append(i.Services, id), s.def.Token
		}
	}
	for id, c := range a.mu.checks {
		_, gone := a.mu.goneServices[c.def.ServiceID] // a service and its checks are removed in one write
		if c.local {
			i.Configured = append(i.Configured, id)
		} else if !gone {
			i.Checks, i.CheckTokens[id] = append(i.Checks, id), c.def.Token
			i.Registrants[id] = c.def.registrant
		}
	}
	i.Services = append(i.Services, a.skipped.Services...)
	i.Checks = slices.Concat(i.Checks, a.skipped.Checks, a.orphans)
	change(&i)
	for _, list := range []*[]string{&i.Services, &i.Checks, &i.Configured} {
		slices.Sort(*list)
		*list = slices.Compact(*list)
	}
	for _, tokens := range []map[string]string{i.ServiceTokens, i.CheckTokens} {
		maps.DeleteFunc(tokens, func(_, token string) bool { return token == "" })
	}
	maps.DeleteFunc(i.Registrants, func(_ string, by registrant) bool { return by == byUnknown })
	return a.save(layout.AgentIndex, i)
}

// secretsOf returns the stored form of pending deregistrations. The tokens of slots are not stored.
func secretsOf(gone map[string]credential) map[string]string {
	secrets := map[string]string{}
	for id, c := range gone {
		if secrets[id] = ""; c.slot == agenttoken.None {
			secrets[id] = c.secret
		}
	}
	return secrets
}

// resumeDeregistrations queues the stored deregistrations. Comparing with the catalog does not find
// them again if the agent's identity may not read the services.
func (a *Agent) resumeDeregistrations(i index) {
	for id, token := range i.GoneServices {
		if a.mu.services[id] == nil {
			a.mu.goneServices[id] = a.credentialOf(token, true, false)
		}
	}
	for id, token := range i.GoneChecks {
		if a.mu.checks[id] == nil {
			a.mu.goneChecks[id] = a.credentialOf(token, true, false)
		}
	}
}

// forgetService removes the stored definition of a service, if there is one.
func (a *Agent) forgetService(id string) error {
	if s := a.mu.services[id]; s == nil || s.local {
		return nil
	}
	if err := a.saveIndex(func(i *index) { i.Services = slices.DeleteFunc(i.Services, func(s string) bool { return s == id }) }); err != nil {
		return err
	}
	return a.forget(layout.AgentService, id)
}

// forgetResults removes the stored results of checks. It must precede the removal of the checks.
// Otherwise a crash could leave a result that a later check with the same ID inherits.
func (a *Agent) forgetResults(ids ...string) error {
	for _, id := range ids {
		if err := a.forget(layout.CheckResult, id); err != nil {
			return err
		}
		a.mu.checks[id].stored = observation{} // if the check remains, its next result is stored again
	}
	return nil
}

// forgetDefinition removes the stored definition of a check, but not its result.
func (a *Agent) forgetDefinition(id string) error {
	if c := a.mu.checks[id]; c == nil || c.local {
		return nil
	}
	if err := a.saveIndex(func(i *index) { i.Checks = slices.DeleteFunc(i.Checks, func(s string) bool { return s == id }) }); err != nil {
		return err
	}
	return a.forget(layout.AgentCheck, id)
}

func (a *Agent) forget(kind, id string) error {
	if err := a.o.Store.Remove(documentName(kind, id)); err != nil {
		return persistError(err)
	}
	return nil
}

// restoreAll loads the services and checks that were registered through the API in earlier runs,
// and then the definitions from the configuration.
func (a *Agent) restoreAll() error {
	var before index
	if _, err := a.loadDocument(layout.AgentIndex, &before); err != nil {
		return fmt.Errorf("loading persisted registrations: %w", err)
	}
	if err := a.load(before); err != nil {
		return err
	}
	a.resumeDeregistrations(before)
	if err := a.configure(a.o.Services, a.o.Checks); err != nil {
		return err
	}
	for _, id := range a.orphans {
		a.o.Log.Warn("skipping persisted check because its service does not exist", "check", id)
	}
	changed := false
	for _, id := range before.Configured {
		if a.mu.checks[id] == nil {
			changed = true
			if err := a.forget(layout.CheckResult, id); err != nil {
				return err
			}
		}
	}
	for id, c := range a.mu.checks {
		changed = changed || c.local && !slices.Contains(before.Configured, id)
	}
	if !changed {
		return nil
	}
	return a.saveIndex(func(*index) {})
}

// load loads the services and checks that were registered through the API in earlier runs.
// Definitions that the options no longer allow, such as scripts, are skipped with a warning but
// remain stored.
func (a *Agent) load(i index) error {
	a.skipped.ServiceTokens, a.skipped.CheckTokens = i.ServiceTokens, i.CheckTokens
	a.skipped.Registrants = i.Registrants
	for _, id := range i.Services {
		var def ServiceDefinition
		ok, err := a.loadDocument(documentName(layout.AgentService, id), &def)
		if err != nil {
			return fmt.Errorf("loading persisted registrations: %w", err)
		}
		if !ok {
			continue
		}
		def.Token = cmp.Or(def.Token, i.ServiceTokens[id])
		s, _, err := a.service(def, false)
		if err != nil {
			a.o.Log.Warn("skipping persisted service", "service", id, "error", err)
			a.skipped.Services = append(a.skipped.Services, id)
			continue
		}
		a.mu.services[id] = &service{def: def, s: *s}
	}
	for _, id := range i.Checks {
		if err := a.loadCheck(id); err != nil {
			return fmt.Errorf("loading persisted registrations: %w", err)
		}
	}
	return nil
}

// loadCheck loads a check that was registered through the API. A check that is currently unusable
// is skipped but remains stored.
func (a *Agent) loadCheck(id string) error {
	var def CheckDefinition
	if ok, err := a.loadDocument(documentName(layout.AgentCheck, id), &def); err != nil || !ok {
		return err
	}
	def.Token = cmp.Or(def.Token, a.skipped.CheckTokens[id])
	def.registrant = a.skipped.Registrants[id]
	if def.kind() != "" {
		if err := a.check(&def, false); err != nil {
			a.o.Log.Warn("skipping persisted check", "check", id, "error", err)
			a.skipped.Checks = append(a.skipped.Checks, id)
			return nil
		}
	}
	if def.ServiceID != "" && a.mu.services[def.ServiceID] == nil {
		a.orphans = append(a.orphans, id) // its service may be defined in the configuration
		return nil
	}
	c := a.newCheck(&def, false)
	if c.stored.Status == "" {
		c.c.Status = Critical // the initial status applies only at registration time
	}
	if a.confined(&def) && def.registrant == byUnknown && def.Interval > 0 {
		c.c.Output = "" // An earlier release has stored the target's response.
	}
	a.mu.checks[id] = c
	return nil
}

// adoptLocked retries loading the orphaned checks, because their services may now exist.
func (a *Agent) adoptLocked() error {
	orphans := a.orphans
	a.orphans = nil
	for i, id := range orphans {
		var err error
		switch c := a.mu.checks[id]; {
		case c == nil:
			err = a.loadCheck(id)
		case c.local: // the configuration now defines a check with this ID
			err = a.forget(layout.AgentCheck, id)
		}
		if err != nil {
			a.orphans = append(a.orphans, orphans[i:]...)
			return err
		}
		if c := a.mu.checks[id]; c != nil {
			delete(a.mu.goneChecks, id)
			a.startLocked(c)
		}
	}
	return nil
}

// sortedKeys returns the sorted keys of a map.
func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
