package consulagent

import (
	"context"
	"fmt"
	"net"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// This file connects package agenttls to the agent. It provides auto_encrypt and the migration from
// plaintext to TLS.

// migrateHint names the way from plaintext to TLS.
const migrateHint = "`holdfast consul tls migrate` moves a running cluster to TLS"

// ErrNotMigrated means that the configuration forbids plaintext, and the agent would use it.
var ErrNotMigrated = fault.New(fault.Invalid, "this agent has not finished its migration to TLS").
	WithHint("start the agent with -insecure-allow-plaintext, and run `holdfast consul tls migrate` on a server")

var errNoIssuing = fault.New(fault.Conflict, "this server uses certificate files and does not issue certificates").
	WithHint("there is nothing to migrate; to issue certificates to client agents, set auto_encrypt.allow_tls")

// openIssued loads the agent's issued certificate and its stage. An agent with certificate files
// for RPC has neither, unless it is a server that issues certificates.
func (a *Agent) openIssued(context.Context) (err error) {
	c := a.config.Consul
	if a.rpc != nil && !c.AutoEncrypt.AllowTLS {
		return nil
	}
	o := agenttls.Options{
		Node: a.config.Name, Domain: c.Datacenter + "." + c.Domain, Names: agenttls.Names{DNS: c.AutoEncrypt.DNS, IP: c.AutoEncrypt.IP}, Data: a.data, Env: a.authnEnv(),
		Issuing: a.rpc != nil, Pinned: c.AutoEncrypt.TLS || c.RPCSealed, Files: a.serverCAs,
		NodeID: func() string { return c.NodeID }, Gossip: func() agenttls.Gossip { return a.discovery.Load().Agent() },
		Token: a.agentToken, Servers: a.issuingServers, Reconnect: a.reconnect,
	}
	if c.AutoEncrypt.TLS && c.HTTPSFiles.CertFile == "" {
		o.HTTPS = a.web
	}
	if c.Server {
		o.Server = &agenttls.ServerOptions{
			Store: a.issuedStore, Voters: a.voterNames, Authorize: a.authorizeNode, Audit: a.auditIssued,
			Leader: func() bool { n := a.voter(); return n != nil && n.IsLeader() },
		}
	}
	if a.issued, err = agenttls.Open(o); err != nil {
		return err
	}
	if c.RPCSealed && a.issued.Stage() < agenttls.Require {
		return ErrNotMigrated
	}
	return nil
}

// enrolled returns the identity for issued certificates, or nil.
func (a *Agent) enrolled() *authn.Enrolled {
	if a.issued == nil {
		return nil
	}
	return a.issued.TLS()
}

// reconnect replaces the outgoing connections that no longer match the agent's stage.
func (a *Agent) reconnect(outdated func(net.Conn) bool) {
	if a.rpc != nil {
		return
	}
	a.client.Reconnect(outdated)
	if n := a.member.Load(); n != nil {
		n.Reconnect(outdated)
	}
}

func (a *Agent) issuedStore() (agenttls.Store, error) {
	if n := a.member.Load(); n != nil {
		return n.Core.AgentTLS, nil
	}
	return nil, agentapi.ErrNotMember
}

func (a *Agent) voterNames(ctx context.Context) (names []string, err error) {
	c, err := a.ownCore()
	if err != nil {
		return nil, err
	}
	members, err := c.Membership.Members(ctx, a.system, false)
	for _, m := range members {
		if !m.Learner && m.Name != "" {
			names = append(names, m.Name)
		}
	}
	return names, err
}

// authorizeNode checks that a token may write a node, if ACLs are enabled.
func (a *Agent) authorizeNode(ctx context.Context, token, name string) (accessor string, err error) {
	if err := a.awaitPolicy(ctx); err != nil {
		return "", err
	}
	if !a.acl.tokens.Enabled() {
		return "", nil
	}
	caller, err := serverDirectory{a}.Identify(ctx, a.system.WithSecret(token, a.acl.tokens.Mode()), false)
	if err != nil {
		return "", err
	}
	if err := caller.Check(policy.Write, policy.Resource{Space: policy.Node, Name: name}); err != nil {
		a.recordRefusal(caller.Who, "agent certificate", err)
		return "", err
	}
	if caller.Who.Token() == access.AnonymousID {
		return "", nil
	}
	return caller.Who.Token(), nil
}

func (a *Agent) nodesByToken(ctx context.Context) (map[string][]string, error) {
	store, err := a.issuedStore()
	if err != nil {
		return nil, err
	}
	return agenttls.NodesByToken(ctx, store)
}

func (a *Agent) auditIssued(name, detail string) error {
	c, err := a.ownCore()
	if err != nil {
		return err
	}
	return c.Membership.Administer(a.system, policy.MemberUpdate, "agent certificate", fmt.Sprintf("node=%q %s", name, detail))
}

// operateTLS implements consulapi.AgentTLS. A client agent does not forward these commands, because
// the operator's confirmation must not travel over plaintext RPC.
func (a *Agent) operateTLS(ctx context.Context, who policy.Principal, cmd agenttls.Command) (status agenttls.Status, err error) {
	n := a.voter()
	if n == nil {
		return status, fault.New(fault.Invalid, "this agent is not a voting server").WithHint("run the command on a server, or name a server with -http-addr")
	}
	if who, err = a.resolved(ctx, n, who, false); err != nil {
		return status, err
	}
	members := n.Core.Membership
	if cmd.Verb == agenttls.Show {
		err = members.Permit(who, policy.MemberList)
	} else {
		err = members.Permit(who, policy.MemberUpdate)
	}
	if err != nil {
		a.recordRefusal(who, "agent tls", err)
		return status, err
	}
	if a.issued == nil {
		return status, errNoIssuing
	}
	return a.issued.Service().Operate(ctx, cmd, func(subject string) error {
		return members.Administer(who, policy.MemberUpdate, "agent tls "+cmd.Verb, subject)
	})
}

// requiresTLS reports whether this agent's RPC never uses plaintext.
func (a *Agent) requiresTLS() bool {
	c := a.config.Consul
	return a.rpc != nil || c.AutoEncrypt.TLS || a.issued.Stage() >= agenttls.Require
}

// plaintextSettings lists the plaintext that this agent's stage permits. The gates list their own.
func (a *Agent) plaintextSettings() (out []string) {
	if a.requiresTLS() {
		return nil
	}
	stage := a.issued.Stage()
	if stage < agenttls.Prefer && !a.config.Consul.Server {
		out = append(out, "rpc: requests to servers are sent in plaintext, so an attacker on the network can read and modify them")
	}
	if stage == agenttls.Off {
		return append(out, "tls: agents do not authenticate each other; "+migrateHint)
	}
	return append(out, fmt.Sprintf("tls: the migration is at the stage %s, in which plaintext is still accepted; `holdfast consul tls migrate` continues it", stage))
}

// isServerCaller reports whether the principal of an RPC connection may be that of a server. The
// certificate that was issued to a client agent never is.
func isServerCaller(who policy.Principal) bool {
	return who.OpenWhenAuthOff() && who.Role() != policy.RoleAgent
}
