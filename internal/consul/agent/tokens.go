package agent

import (
	"cmp"
	"strings"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agenttoken"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Requester is the client that asks for a change to the agent's services or checks.
type Requester interface {
	// Token returns the ACL token with which the agent syncs what the client registers. It is empty
	// if the client presented none.
	Token() string
	// MayWrite returns an error unless the client may change the service or node with the given
	// name. The agent calls MayWrite while it holds its lock, so MayWrite must not block.
	MayWrite(space policy.Space, name string) error
	// Unverified reports whether MayWrite allows everything only because no server has responded yet.
	Unverified() bool
	// IsAdmin reports whether the client is exempt from Options.ConfineChecks.
	IsAdmin() bool
}

// configuration is the Requester of the definitions in configuration files.
type configuration struct{}

func (configuration) Token() string                       { return "" }
func (configuration) MayWrite(policy.Space, string) error { return nil }
func (configuration) Unverified() bool                    { return false }
func (configuration) IsAdmin() bool                       { return true }

var errUnverified = &Error{
	Kind: fault.Unavailable, Text: "no server is available to authorize the change",
	Hint: "retry when `holdfast consul members` shows a live server; until then, this agent accepts only new services",
}

// permitLocked checks that by may change an existing service or the node. Unlike a new service, such
// a change can reach the catalog with another identity than the token of by.
func (a *Agent) permitLocked(by Requester, space policy.Space, name string) error {
	if by.Unverified() && a.hasCredentialsLocked() {
		return errUnverified
	}
	return by.MayWrite(space, name)
}

// hasCredentialsLocked reports whether the agent could write more than an anonymous client may.
func (a *Agent) hasCredentialsLocked() bool {
	has := a.o.Tokens.HasCredentials()
	for _, s := range a.mu.services {
		has = has || s.def.Token != ""
	}
	for _, c := range a.mu.checks {
		has = has || c.def.Token != "" || c.updater != ""
	}
	return has
}

// permitReuseLocked keeps an unverified caller from canceling a pending removal by reusing its ID.
func (a *Agent) permitReuseLocked(by Requester, pending map[string]credential, id string) error {
	if remover, ok := pending[id]; ok && by.Unverified() && (remover.secret != "" || a.hasCredentialsLocked()) {
		return errUnverified
	}
	return nil
}

// permitServiceLocked checks that by may change the service with the given ID, if it exists. The
// catalog ignores the case of IDs, so the check covers every spelling. It also covers the IDs that
// Holdfast manages, because the agent deregisters with its own identity.
func (a *Agent) permitServiceLocked(by Requester, id string) error {
	if strings.EqualFold(id, ConsulService) {
		if err := a.permitLocked(by, policy.Service, ConsulService); err != nil {
			return err
		}
	}
	for other, s := range a.mu.services {
		if strings.EqualFold(other, id) {
			if err := a.permitLocked(by, policy.Service, s.s.Name); err != nil {
				return err
			}
		}
	}
	return a.permitReuseLocked(by, a.mu.goneServices, id)
}

// permitCheckLocked is like permitServiceLocked, but for a check.
func (a *Agent) permitCheckLocked(by Requester, id string) error {
	if strings.EqualFold(id, SerfHealth) || strings.EqualFold(id, consultypes.NodeMaintenanceID) {
		if err := a.permitOwnerLocked(by, ""); err != nil {
			return err
		}
	}
	if n := len(consultypes.ServiceMaintenanceID); len(id) > n && strings.EqualFold(id[:n], consultypes.ServiceMaintenanceID) {
		if err := a.permitServiceLocked(by, id[n:]); err != nil {
			return err
		}
	}
	for other, c := range a.mu.checks {
		if strings.EqualFold(other, id) {
			if err := a.permitOwnerLocked(by, c.c.ServiceID); err != nil {
				return err
			}
		}
	}
	return a.permitReuseLocked(by, a.mu.goneChecks, id)
}

// permitOwnerLocked checks that by may change the checks of a service, or those of the node if
// serviceID is empty.
func (a *Agent) permitOwnerLocked(by Requester, serviceID string) error {
	if s := a.mu.services[serviceID]; s != nil {
		return a.permitLocked(by, policy.Service, s.s.Name)
	}
	return a.permitLocked(by, policy.Node, a.o.Node.Name)
}

// credential is the identity with which the agent reads or writes the catalog. The zero value is
// the agent's own identity.
type credential struct {
	token  bool // use secret instead of the agent's identity
	secret string
	slot   agenttoken.Slot // the slot that supplied secret, if any
}

// credentialOf returns the identity for a service or check with the given token. A node-level check
// in a configuration file that has no token at all belongs to the agent itself.
func (a *Agent) credentialOf(token string, configured, nodeLevel bool) credential {
	slots := a.o.Tokens
	switch {
	case token != "" && slots.Used():
		return credential{token: true, secret: token}
	case !slots.Privileged():
		return credential{}
	}
	c := credential{token: true}
	if !configured {
		c.secret, c.slot = slots.For(agenttoken.Default)
	} else if c.secret, c.slot = slots.For(agenttoken.Registration); c.secret == "" && nodeLevel {
		return credential{}
	}
	return c
}

func (a *Agent) checkCredential(c *check) credential {
	return a.credentialOf(c.def.Token, c.local, c.def.ServiceID == "")
}

func (a *Agent) principal(c credential) policy.Principal {
	if !c.token {
		return a.o.Who
	}
	return a.o.Tokens.Present(a.o.Who, c.secret)
}

// describe names c for use in a message.
func (a *Agent) describe(c credential) string {
	switch {
	case !c.token:
		_, slot := a.o.Tokens.For(agenttoken.Agent)
		if slot == agenttoken.None {
			return "the agent's identity (acl.tokens.agent is not set)"
		}
		return slot.Describe()
	case c.secret != "" && c.slot == agenttoken.None:
		return "the token that it was registered with"
	}
	return c.slot.Describe()
}

// denied converts a refusal of the credential c to a *rejectedError, and returns any other error
// unchanged.
func (a *Agent) denied(err error, what string, c credential) error {
	f := fault.From(err)
	if f == nil || f.Kind != fault.Denied && f.Kind != fault.Unauthenticated || !a.o.Tokens.Used() {
		return err
	}
	if !c.token && !a.o.Tokens.Privileged() { // the server may have refused the agent's certificate
		return &rejectedError{cause: err, denied: true}
	}
	return &rejectedError{what: what + " with " + a.describe(c), text: cmp.Or(f.Hint, f.Reason), denied: true}
}

// removerOf returns the credential that removes a service or check from the catalog if the agent's
// identity is refused. That is the token of by, which has just been authorized, or else registered.
func (a *Agent) removerOf(by Requester, registered credential) credential {
	if by.Token() != "" {
		return a.credentialOf(by.Token(), false, false)
	}
	return registered
}

// storedToken returns the token to persist within a definition. Releases without ACLs would skip
// such a definition, so an agent without ACLs keeps the token only in the index.
func (a *Agent) storedToken(token string) string {
	if a.o.Tokens.Enabled() {
		return token
	}
	return ""
}
