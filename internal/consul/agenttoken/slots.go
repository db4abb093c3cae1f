// Package agenttoken holds the ACL tokens that a Consul agent uses on its own behalf, and for
// requests that have no token. Each token occupies a named slot. A token comes from the
// configuration, or from the HTTP API, which takes precedence.
//
// The package stores one document, "agent-tokens", and only if persistence is enabled.
//
// # Lock order
//
// Slots.mu is held while the document is saved. Reading a slot takes no lock.
package agenttoken

import (
	"encoding/json"
	"fmt"
	"maps"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Slot is the name of a slot, as in the configuration block acl.tokens.
type Slot string

// Slots of an agent.
const (
	Default      Slot = "default"                          // for requests that have no token
	Agent        Slot = "agent"                            // for the agent's node and for deregistrations
	Recovery     Slot = "agent_recovery"                   // accepted by this agent's own endpoints without a server
	Replication  Slot = "replication"                      // accepted, but unused
	Registration Slot = "config_file_service_registration" // for services and checks in configuration files
	DNS          Slot = "dns"                              // for DNS queries

	// None means that no slot supplied the token.
	None Slot = ""
)

// Named returns the slot with the given current or previous name.
func Named(name string) (Slot, bool) {
	switch s := Slot(name); s {
	case Default, Agent, Recovery, Replication, Registration, DNS:
		return s, true
	case "acl_token":
		return Default, true
	case "acl_agent_token":
		return Agent, true
	case "agent_master", "acl_agent_master_token":
		return Recovery, true
	case "acl_replication_token":
		return Replication, true
	}
	return None, false
}

// Store persists small named documents, encrypted at rest.
type Store interface {
	Load(name string) (data []byte, ok bool, err error)
	Store(name string, data []byte) error
}

// Options configure Slots.
type Options struct {
	// Mode is the ACL mode in this agent's configuration.
	Mode policy.ACLMode
	// Enforced is set on a server, and replaces Mode. It returns the mode that the server enforces.
	// Until the server has the cluster's state, known is false and the actual mode may be stricter.
	Enforced func() (mode policy.ACLMode, known bool)
	// Forwards is set on a client agent. Such an agent passes tokens to the servers even if its own
	// configuration does not enable ACLs.
	Forwards bool
	// Enrolled is set on an agent that is enrolled with `holdfast server`.
	Enrolled bool
	// Certified, if not nil, reports whether the servers issue a certificate to this agent's node.
	Certified func() bool
	// Configured holds the tokens from the configuration, by slot name.
	Configured map[string]string
	// Store, if not nil, persists the tokens that Set receives.
	Store Store
}

// Slots holds the tokens of an agent. A nil *Slots is valid: ACLs are disabled, and all slots are
// empty.
type Slots struct {
	mode      policy.ACLMode
	enforced  func() (policy.ACLMode, bool)
	forwards  bool
	enrolled  bool
	certified func() bool
	store     Store
	current   atomic.Pointer[contents]

	mu         sync.Mutex
	configured map[string]string
	set        map[string]string // from the HTTP API
}

// contents is an immutable copy of all slots.
type contents struct {
	secrets map[string]string
	changed chan struct{}
}

// Open returns the slots, with any tokens that were persisted earlier.
func Open(o Options) (*Slots, error) {
	s := &Slots{mode: o.Mode, enforced: o.Enforced, forwards: o.Forwards, enrolled: o.Enrolled, certified: o.Certified, store: o.Store, configured: o.Configured, set: map[string]string{}}
	if o.Store != nil {
		data, ok, err := o.Store.Load(layout.AgentTokens)
		if err != nil {
			return nil, fmt.Errorf("loading the persisted ACL tokens: %w", err)
		}
		if ok && (json.Unmarshal(data, &s.set) != nil || s.set == nil) { // the JSON error could quote a secret
			return nil, fmt.Errorf("loading the persisted ACL tokens: the document %s is invalid", layout.AgentTokens)
		}
	}
	s.publish()
	return s, nil
}

func (s *Slots) publish() {
	next := &contents{secrets: map[string]string{}, changed: make(chan struct{})}
	maps.Copy(next.secrets, s.configured)
	maps.Copy(next.secrets, s.set)
	if previous := s.current.Swap(next); previous != nil {
		close(previous.changed)
	}
}

func (s *Slots) state() (mode policy.ACLMode, known bool) {
	switch {
	case s == nil:
		return policy.ACLOff, true
	case s.enforced != nil:
		return s.enforced()
	}
	return s.mode, !s.forwards
}

// Mode returns the ACL mode that this agent enforces on its own endpoints.
func (s *Slots) Mode() policy.ACLMode {
	mode, _ := s.state()
	return mode
}

// Enabled reports whether this agent enforces ACLs on its own endpoints.
func (s *Slots) Enabled() bool { return s.Mode() != policy.ACLOff }

// Used reports whether a token can have an effect on this agent or on the servers that it calls.
func (s *Slots) Used() bool {
	mode, known := s.state()
	return mode != policy.ACLOff || !known
}

// Privileged reports whether the agent's own identity may have permissions that ACLs deny to a
// caller without a token, or whether such a caller has a token after all.
func (s *Slots) Privileged() bool {
	return s.Used() && (!s.forwards || s.Enabled() || s.hasWriter())
}

// hasWriter reports whether a slot holds a token with which the agent writes to the catalog.
func (s *Slots) hasWriter() bool {
	return s.Get(Agent) != "" || s.Get(Default) != "" || s.Get(Registration) != ""
}

// HasCredentials reports whether the agent has a token or a node certificate, or is a server with
// ACLs.
func (s *Slots) HasCredentials() bool {
	return s != nil && (s.hasWriter() || s.certified != nil && s.certified() || !s.forwards && s.Enabled())
}

// Present returns who as a caller that presents secret to the servers. An empty secret selects the
// anonymous token. If tokens are not used, Present returns who unchanged.
func (s *Slots) Present(who policy.Principal, secret string) policy.Principal {
	secret = s.checkable(secret)
	switch mode, known := s.state(); {
	case known || mode != policy.ACLOff:
		return who.WithSecret(secret, mode)
	case s.forwards:
		return who.WithSecret(secret, policy.ACLDeny) // the server replaces the mode with its own
	}
	return who.Carrying(secret)
}

// PresentLocally is like Present, for a caller whose permissions the agent asks for. If no server
// has ever responded, an agent without ACLs allows the request.
func (s *Slots) PresentLocally(who policy.Principal, secret string) policy.Principal {
	if s.Used() && !s.Enabled() {
		return who.WithSecret(secret, policy.ACLAllow)
	}
	return s.Present(who, secret)
}

// Get returns the token in a slot, or "" if the slot is empty.
func (s *Slots) Get(slot Slot) string {
	if s == nil {
		return ""
	}
	return s.current.Load().secrets[string(slot)]
}

// For returns the token in a slot or, if that slot is empty, the default token. from is the slot
// that supplied the token, or None if both slots are empty.
func (s *Slots) For(slot Slot) (secret string, from Slot) {
	for _, from := range [...]Slot{slot, Default} {
		if secret := s.Get(from); secret != "" {
			return secret, from
		}
	}
	return "", None
}

// Changed returns a channel that is closed when a token is next set or reloaded.
func (s *Slots) Changed() <-chan struct{} {
	if s == nil {
		return nil
	}
	return s.current.Load().changed
}

// Set replaces the token in a slot. An empty secret clears the slot. If persistence is enabled, the
// token is durable when Set returns, and an error leaves the slot unchanged.
func (s *Slots) Set(slot Slot, secret string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	next := maps.Clone(s.set)
	next[string(slot)] = secret
	if s.store != nil {
		kept := maps.Clone(next)
		maps.DeleteFunc(kept, func(_, secret string) bool { return secret == "" })
		data, err := json.Marshal(kept)
		if err == nil {
			err = s.store.Store(layout.AgentTokens, data)
		}
		if err != nil {
			return fmt.Errorf("persisting the ACL token: %w", err)
		}
	}
	s.set = next
	s.publish()
	return nil
}

// Reload replaces the tokens from the configuration. A token that has changed there also replaces
// a token from the HTTP API, unless that token is persisted.
func (s *Slots) Reload(configured map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.set, func(slot, secret string) bool {
		return configured[slot] != s.configured[slot] && (s.store == nil || secret == "")
	})
	s.configured = configured
	s.publish()
}

// Overridden returns the slots whose configured token is replaced by a token from the HTTP API.
func (s *Slots) Overridden() (slots []Slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, slot := range [...]Slot{Default, Agent, Recovery, Replication, Registration, DNS} {
		if secret := s.configured[string(slot)]; secret != "" && secret != s.Get(slot) {
			slots = append(slots, slot)
		}
	}
	return slots
}

// Describe names the token from a slot for use in a message.
func (slot Slot) Describe() string {
	if slot == None {
		return "the anonymous token"
	}
	return "the agent's token acl.tokens." + string(slot)
}
