package pkicmd

import (
	"fmt"
	"io"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// nearDeadline is the longest wait for Consul agents whose end is worth printing. The deadline is
// shortly before the current CA expires, and the wait normally ends long before.
const nearDeadline = 90 * 24 * time.Hour

// This file reports the Consul agents that a rotation of the cluster CA affects.

// hasCatchingUpAgent reports whether an agent is about to adopt the current phase without help.
func hasCatchingUpAgent(r *pkitypes.Rotation) bool {
	return slices.ContainsFunc(r.Agents, func(a pkitypes.Agent) bool { return a.Enrolled && !a.Lost })
}

func printAgents(w io.Writer, r *pkitypes.Rotation) {
	if r.AgentsBehind == 0 {
		return
	}
	switch names := pkitypes.AgentNames(r.Agents, r.AgentsBehind); {
	case r.AgentsUntil != nil && time.Until(*r.AgentsUntil) > nearDeadline:
		fmt.Fprintf(w, "waiting for these Consul agents to trust the new CA: %s\n", names)
	case r.AgentsUntil != nil:
		fmt.Fprintf(w, "waiting, until %s at the latest, for these Consul agents to trust the new CA: %s\n", r.AgentsUntil.Local().Format("2006-01-02"), names)
	case r.Phase == pkitypes.Applied:
		fmt.Fprintf(w, "these Consul agents still use a certificate of the previous CA: %s\n", names)
	default:
		fmt.Fprintf(w, "these Consul agents are not enrolled: %s\n", names)
	}
	if slices.ContainsFunc(r.Agents, func(a pkitypes.Agent) bool { return a.Enrolled }) {
		fmt.Fprintln(w, "an enrolled agent catches up within seconds if it runs and can reach a member's public port")
	}
	if slices.ContainsFunc(r.Agents, func(a pkitypes.Agent) bool { return !a.Enrolled }) {
		fmt.Fprintln(w, "an agent that is not enrolled loses contact once a CA signs that its ca_file lacks; "+pkitypes.EnrollAdvice)
	}
}

// planAgents adds a manual step for the agents that cannot follow the rotation.
func (p *rotationPlan) planAgents(r *pkitypes.Rotation) {
	agents := slices.DeleteFunc(slices.Clone(r.Agents), func(a pkitypes.Agent) bool { return a.Enrolled })
	if len(agents) > 0 {
		names := pkitypes.AgentNames(agents, r.AgentsBehind-len(r.Agents)+len(agents))
		p.addManualStep("Consul agents", "that are not enrolled do not learn the cluster's new CA, and delay its rotation ("+names+"): "+pkitypes.EnrollAdvice, nil)
	}
}
