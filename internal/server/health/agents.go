package health

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/server/memberagent"
	"holdfast.dev/holdfast/internal/store/state"
)

// agentCatchUp is how long an enrolled agent may take to adopt a phase of a rotation.
const agentCatchUp = 20 * time.Second

const (
	revokeAgentAdvice = "\nif a host is gone, run `holdfast cert revoke agent --name NAME`"
	enrollAgainAdvice = "check that each agent runs and can reach the members' public, peer and gossip ports\n" +
		"if the cluster was restored or has new addresses, run `holdfast consul enroll NAME -out DIR` and copy the files into the agent's -identity directory"
	gossipRemedy = "restart the members with --listen-gossip ADDRESS:8301"
)

func agentNames(agents []pkitypes.Agent) string { return pkitypes.AgentNames(agents, len(agents)) }

// checkAgents reports the Consul agents that have lost contact or are behind in a rotation.
func (m *Monitor) checkAgents(ctx context.Context, a *assessment, agent *memberagent.Agent) {
	// The agents do not belong to a drill, or to a cluster that has been replaced.
	if m.Core.FailedOver() || a.DrillOf != "" {
		return
	}
	r, err := m.Authority.ClusterRotation.Agents(ctx)
	if a.failed(problem.AgentSilent, "read the Consul agents", err) {
		return
	}
	if a.FeatureLevel >= state.AgentLevel { // earlier releases do not record the agents that call them
		a.Needs = append(a.Needs, agentNeeds(problem.AgentSilent, "have lost contact with the cluster", r.Lost)...)
	}
	if a.now.Sub(r.Since) < agentCatchUp {
		r.Behind = slices.DeleteFunc(r.Behind, func(a pkitypes.Agent) bool { return a.Enrolled })
	}
	behind := "are behind in the rotation of the cluster CA, because they still use a certificate of the previous CA"
	if r.Phase == pkitypes.Staged {
		behind = "delay the rotation of the cluster CA, because they are not known to trust the new CA"
	}
	a.Needs = append(a.Needs, agentNeeds(problem.AgentBehind, behind, r.Behind)...)
	a.Advice = append(a.Advice, unenrolledAdvice(r.Unenrolled)...)
	a.Advice = append(a.Advice, gossipExposure(ctx, agent.Keys)...)
	if r.InContact == 0 {
		return
	}
	if names, err := agent.Keys.Behind(ctx); !a.failed(problem.AgentBehind, "determine which Consul agents have the current gossip keyring", err) && len(names) > 0 {
		a.Report(problem.AgentBehind, fmt.Sprintf("Consul agents have not confirmed the current gossip keyring (%d): %q", len(names), names[:min(len(names), 20)]),
			"check each agent's log, and that the agent can write to its data directory"+revokeAgentAdvice)
	}
	if d, err := agent.Describe(ctx); !a.failed(problem.AgentSilent, "read the gossip addresses", err) && len(d.Gossip) == 0 {
		a.Report(problem.AgentSilent, "no member takes part in gossip, so the failure of a Consul agent's host is not detected", gossipRemedy)
	}
}

// gossipExposure advises a rotation for as long as a removed host may know a gossip key.
func gossipExposure(ctx context.Context, gossip *gossipkeys.Service) []admintypes.StatusNeed {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // status must also respond without a quorum
	defer cancel()
	advice := admintypes.Need(problem.GossipKeyExposed, "", "run `holdfast rotate gossip`")
	switch e, err := gossip.Exposure(ctx); {
	case err != nil:
		advice.What, advice.Remedy = fmt.Sprintf("cannot determine whether a revoked host knows the gossip key: %v", err), checkLog
	case e.Member != "":
		advice.What = fmt.Sprintf("a removed member (%s) may know the gossip key", e.Member)
		if e.CAFirst {
			advice.Remedy = "after a rotation of the cluster CA has finished, " + advice.Remedy
		}
	case len(e.Hosts) > 0:
		advice.What = fmt.Sprintf("revoked hosts may know the gossip key (%d): %q", len(e.Hosts), e.Hosts[:min(len(e.Hosts), 20)])
	default:
		return nil
	}
	return []admintypes.StatusNeed{advice}
}

// agentNeeds describes a problem separately for enrolled and other agents, whose remedies differ.
func agentNeeds(p problem.Problem, what string, agents []pkitypes.Agent) (needs []admintypes.StatusNeed) {
	for _, group := range []struct {
		enrolled     bool
		kind, remedy string
	}{{true, "", enrollAgainAdvice}, {false, "are not enrolled and ", pkitypes.EnrollAdvice}} {
		if some := slices.DeleteFunc(slices.Clone(agents), func(a pkitypes.Agent) bool { return a.Enrolled != group.enrolled }); len(some) > 0 {
			needs = append(needs, admintypes.Need(p, "these Consul agents "+group.kind+what+": "+agentNames(some), group.remedy+revokeAgentAdvice))
		}
	}
	return needs
}

func unenrolledAdvice(agents []pkitypes.Agent) []admintypes.StatusNeed {
	if len(agents) == 0 {
		return nil
	}
	what := "Consul agents that are not enrolled accept changes to their node without a token, and follow neither a failover nor a CA rotation (" + agentNames(agents) + ")"
	return []admintypes.StatusNeed{admintypes.Need(problem.AgentUnenrolled, what, pkitypes.EnrollAdvice)}
}

// AgentSteps returns what the Consul agents need after a failover to this member.
func (m *Monitor) AgentSteps(ctx context.Context) []admintypes.StatusNeed {
	r, err := m.Authority.ClusterRotation.Agents(ctx)
	if err != nil {
		return []admintypes.StatusNeed{admintypes.Need(problem.AgentsSwitch, fmt.Sprintf("cannot read the Consul agents (%v)", err), "run `holdfast status`")}
	}
	steps := unenrolledAdvice(r.Unenrolled)
	if slices.ContainsFunc(r.Lost, func(a pkitypes.Agent) bool { return a.Enrolled }) {
		steps = append(steps, admintypes.Need(problem.AgentsSwitch, "enrolled Consul agents switch to this cluster if they can reach it", "`holdfast status` names the agents that have not switched"))
	}
	if len(r.Lost)+r.InContact > 0 && m.Config.Listen.Gossip == "" {
		steps = append(steps, admintypes.Need(problem.AgentsSwitch, "this member takes no part in gossip, which Consul agents need", gossipRemedy))
	}
	return steps
}

// ACLMismatchRemedy tells an operator what to do if the ACL settings of Consul servers differ.
const ACLMismatchRemedy = "give every server the same acl block, and restart the servers one at a time; to disable ACLs, set acl.enabled = false on every server"

// checkACLs reports the Consul servers whose ACL settings differ from the cluster's policy.
func (m *Monitor) checkACLs(_ context.Context, a *assessment) {
	record := m.Core.Access.Enforcement()
	var differing []string
	for _, server := range a.members {
		if r, ok := record.ReportOf(server.ID); ok && r.Settings != record.Policy {
			differing = append(differing, fmt.Sprintf("%s is configured with %s", server.Name, r.Settings))
		}
	}
	if len(differing) > 0 {
		a.Report(problem.ACLMismatch, fmt.Sprintf("the cluster's ACL policy is %q, but %s", record.Policy, strings.Join(differing, ", and ")), ACLMismatchRemedy)
	}
}
