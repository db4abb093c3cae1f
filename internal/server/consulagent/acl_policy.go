package consulagent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/health"
	"holdfast.dev/holdfast/internal/server/node"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/core"
)

// A server enforces the strictest of three ACL settings: its configuration, the cluster's record,
// and what it last learned. The last covers the time in which its copy of the record is missing or
// may be behind. docs/decisions/0210-servers-decide.md gives the reasons.

// askPolicyEvery is how often a client that knows no policy asks whether the servers enforce ACLs.
const askPolicyEvery = time.Minute

// configuredPolicy returns the ACL settings in this agent's configuration.
func (a *Agent) configuredPolicy() access.ACLSettings {
	c := &a.config.Consul.ACL
	return access.ACLSettings{Mode: aclMode(c), KeyList: c.KeyListPolicy}
}

// enforcedPolicy returns the ACL settings that this server enforces.
func (a *Agent) enforcedPolicy() access.ACLSettings {
	s := a.configuredPolicy().Stricter(*a.acl.learned.Load())
	if n := a.member.Load(); n != nil {
		s = s.Stricter(n.Core.Access.Enforcement().Policy)
	}
	return s
}

// enforcedMode implements agenttoken.Options.Enforced.
func (a *Agent) enforcedMode() (mode policy.ACLMode, known bool) {
	known = a.voter() != nil // read first, so that the mode is at least as recent
	return a.enforcedPolicy().Mode, known
}

// underPolicy applies this server's policy to a caller just before the member sees it. The request
// may have arrived before the server knew the policy.
func (a *Agent) underPolicy(who policy.Principal) policy.Principal {
	if !a.config.Consul.Server || who.Kind() == policy.System {
		return who
	}
	mode := a.enforcedPolicy().Mode
	switch {
	case mode == policy.ACLOff || mode == who.ACL():
		return who
	case who.ACL() == policy.ACLOff:
		return who.WithSecret(who.Secret(), mode)
	}
	return who.WithAgentSecret(who.Secret(), mode) // keeps a node identity that the caller already had
}

// awaitPolicy holds a request for the member's own data while the member may have received tokens,
// but not yet the record that protects them.
func (a *Agent) awaitPolicy(ctx context.Context) error {
	for waited := time.Duration(0); a.config.Consul.Server && a.voter() == nil && !a.acl.tokens.Enabled(); waited += leaderPeriod {
		if a.member.Load() == nil {
			return errNotJoined
		}
		if waited >= holdTime || !wait.For(ctx, leaderPeriod) {
			return core.ErrNoLeader.WithHint("this server has not caught up with its cluster yet; send the request to another server")
		}
	}
	return nil
}

func storedPolicy(s access.ACLSettings) string { return fmt.Sprintf("%d %t", s.Mode, s.KeyList) }

func (a *Agent) loadLearnedPolicy() error {
	var s access.ACLSettings
	data, ok, err := a.data.Load(layout.ACLPolicy)
	if ok { // anything but a known weaker setting counts as the strictest
		s = access.ACLSettings{Mode: policy.ACLDeny, KeyList: true}
		for _, known := range []access.ACLSettings{{}, {Mode: policy.ACLAllow}, {Mode: policy.ACLAllow, KeyList: true}, {Mode: policy.ACLDeny}} {
			if string(data) == storedPolicy(known) {
				s = known
			}
		}
	}
	if err != nil {
		return fmt.Errorf("loading the cluster's ACL policy: %w", err)
	}
	a.acl.learned.Store(&s)
	return nil
}

// learnPolicy keeps s in force across restarts, until the cluster reports other settings.
func (a *Agent) learnPolicy(s access.ACLSettings) {
	a.acl.learning.Lock()
	defer a.acl.learning.Unlock()
	if *a.acl.learned.Swap(&s) == s {
		return
	}
	if err := a.data.Store(layout.ACLPolicy, []byte(storedPolicy(s))); err != nil {
		a.log.Warn("failed to store the cluster's ACL policy", "error", err)
	}
}

// learnMode records the mode that another server has reported. That report never weakens a
// server's policy, because the other server may be one that has not enabled ACLs yet. followPolicy
// weakens it once this server can read the cluster's state.
func (a *Agent) learnMode(mode policy.ACLMode) {
	s := access.ACLSettings{Mode: mode}
	if a.config.Consul.Server {
		s = s.Stricter(a.configuredPolicy()).Stricter(*a.acl.learned.Load())
	}
	if a.ctx.Err() == nil {
		a.learnPolicy(s)
	}
}

// followPolicy keeps the learned policy and, on a voting server, the cluster's record up to date.
func (a *Agent) followPolicy() {
	var (
		current  *node.Node // the member whose state a leader has confirmed
		asked    time.Time
		mismatch string
		failures repeated
	)
	if a.config.Consul.Server { // it may restart without its acl block before it becomes a voter
		a.learnPolicy(a.enforcedPolicy())
	}
	for delay := time.Duration(0); wait.For(a.ctx, delay); {
		if delay = leaderPeriod; !a.config.Consul.Server && a.acl.resolver.Informed() {
			delay = askPolicyEvery
		}
		n := a.voter()
		if n == nil {
			due := !a.acl.resolver.Informed() && a.env.Now().Sub(asked) >= time.Second || delay == askPolicyEvery
			if due && a.acl.learned.Load().Mode == policy.ACLOff {
				asked = a.env.Now()
				_, _ = a.acl.resolver.Identify(a.ctx, a.system.WithSecret("", policy.ACLAllow), true) // calls learnPolicy
			}
			continue
		}
		if n.Raft().Leader == 0 {
			continue
		}
		if n != current && n.Core.ConfirmTrust(a.ctx) != nil {
			continue
		}
		current = n
		err := a.reportPolicy(n)
		if errors.Is(err, access.ErrChanged) || errors.Is(err, access.ErrExists) { // another server was first
			continue
		}
		if failures.isNew(err) && a.ctx.Err() == nil {
			a.log.Warn("failed to report this server's ACL settings to the cluster; retrying", "error", err)
		}
		if err != nil {
			delay = 5 * time.Second
		}
		if s := a.configuredPolicy().Stricter(n.Core.Access.Enforcement().Policy); s.Mode != policy.ACLOff || a.mayDisableACLs(n) {
			a.learnPolicy(s)
		}
		now := a.policyMismatch()
		if now != "" && now != mismatch {
			a.log.Warn("this server's ACL settings differ from the cluster's ACL policy", "mismatch", now, "hint", health.ACLMismatchRemedy)
		}
		mismatch = now
	}
}

// reportPolicy adds this server's settings to the record, and updates the record's policy if all
// voters agree.
func (a *Agent) reportPolicy(n *node.Node) error {
	c, record := a.config.Consul, n.Core.Access.Enforcement()
	if record.ModifyIndex == 0 && !c.ACL.Enabled {
		return nil
	}
	servers, err := n.Core.Servers(a.ctx, a.system)
	if err != nil {
		return err
	}
	var voters []uint64
	for _, s := range slices.DeleteFunc(servers, func(s core.Server) bool { return !s.Voter }) {
		voters = append(voters, s.ID)
	}
	own := access.ServerReport{NodeID: c.NodeID, Member: n.MemberID(), Settings: a.configuredPolicy(), Deliberate: c.ACL.Enabled || c.ACL.Disabled}
	op, due := record.Report(n.ClusterID(), n.Last().Epoch, voters, own)
	if change := (access.Change{Ops: []access.Op{op}}); due && n.Core.Access.Supports(change) {
		_, err = n.Core.Access.Change(a.ctx, a.system, change)
	}
	return err
}

// policyMismatch describes what this server enforces beyond its configuration, or returns "".
func (a *Agent) policyMismatch() string {
	own, enforced := a.configuredPolicy(), a.enforcedPolicy()
	if a.config.Consul.Server && enforced.Mode == policy.ACLOff {
		if on, _ := a.announcedACLs(); len(on) > 0 {
			return "this server allows every request, but ACLs are enabled on " + strings.Join(on, ", ")
		}
	}
	if !a.config.Consul.Server || own == enforced {
		return ""
	}
	return fmt.Sprintf("this server is configured with %s, but enforces the cluster's policy, %s", own, enforced)
}

// aclTag is the gossip tag of a server whose configuration enables ACLs, as in Consul.
const aclTag = "acls"

// announcedACLs returns the names of the live servers with and without aclTag.
func (a *Agent) announcedACLs() (on, off []string) {
	for _, m := range a.gossipMembers() {
		switch {
		case m.Tags["role"] != "consul" || m.Status != agent.MemberAlive:
		case m.Tags[aclTag] == "1":
			on = append(on, m.Name)
		default:
			off = append(off, m.Name)
		}
	}
	slices.Sort(on)
	return on, off
}

// mayDisableACLs reports whether this server may forget the policy that it has learned, given that
// none is recorded. The record may be missing only because the feature level does not allow it yet.
func (a *Agent) mayDisableACLs(n *node.Node) bool {
	if a.config.Consul.ACL.Disabled || a.acl.learned.Load().Mode == policy.ACLOff {
		return true
	}
	_, off := a.announcedACLs()
	servers, err := n.Core.Servers(a.ctx, a.system)
	return err == nil && !slices.ContainsFunc(servers, func(s core.Server) bool {
		return s.Voter && s.ID != n.MemberID() && !slices.Contains(off, s.Name)
	})
}
