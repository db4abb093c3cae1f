package authority

import (
	"context"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// This file determines which Consul agents need attention, and makes rotations of the cluster CA
// wait for them.

const (
	// recentContact is how long after its last contact an agent can delay a rotation.
	recentContact = 7 * 24 * time.Hour
	// contactHandover is the time that another member has to claim a released row.
	contactHandover = contactReview + 2*time.Second
)

// AgentReport lists the Consul agents that need attention, by name. Revoked agents are omitted.
type AgentReport struct {
	InContact                int
	Lost, Behind, Unenrolled []pkitypes.Agent
	Phase                    pkitypes.Phase // of the cluster CA's rotation
	Since                    time.Time      // start of that phase
}

// Agents reads this member's local state, so it works without a quorum.
func (ro *ClusterRotation) Agents(ctx context.Context) (AgentReport, error) {
	r, err := ro.phase(ctx, true)
	if err != nil {
		return AgentReport{}, err
	}
	return ro.agents.report(ctx, r)
}

func (c *AgentContacts) report(ctx context.Context, r *rotation) (out AgentReport, err error) {
	out.Phase, out.Since = r.Phase, r.Since
	holders, err := c.reachableHolders(ctx)
	if err != nil {
		return out, err
	}
	ready, err := c.readiness(ctx, r.Phase)
	if err != nil {
		return out, err
	}
	now := c.o.Now()
	err = c.each(ctx, func(name string, row contactRecord, _ *mvcc.KV) error {
		a := pkitypes.Agent{Name: name, Address: row.Address, Seen: row.Seen, Enrolled: row.Trusts != ""}
		recent := row.Holder != "" || now.Sub(row.Released) < recentContact
		a.Lost = !holders[row.Holder] && !row.Left && now.Sub(row.Released) > contactHandover
		excused := a.Enrolled && row.Left || !row.Dismissed.IsZero() // it catches up when it starts, or is gone
		a.Behind = recent && !ready(row) && !excused
		unenrolled := recent && !a.Enrolled
		if holders[row.Holder] {
			out.InContact++
			a.Lost = !row.Isolated.IsZero() && now.Sub(row.Isolated) > contactSilence // its services count as failed
		}
		if !a.Lost && !a.Behind && !unenrolled {
			return nil
		}
		if revoked, err := c.revoked(ctx, parseName(row.Certificate)); err != nil || revoked {
			return err
		}
		if a.Lost {
			out.Lost = append(out.Lost, a)
		}
		if a.Behind {
			out.Behind = append(out.Behind, a)
		}
		if unenrolled {
			out.Unenrolled = append(out.Unenrolled, a)
		}
		return nil
	})
	return out, err
}

// readiness returns a function that reports whether an agent survives the step that ends a phase.
func (c *AgentContacts) readiness(ctx context.Context, phase pkitypes.Phase) (func(contactRecord) bool, error) {
	if phase == pkitypes.Idle {
		return func(contactRecord) bool { return true }, nil
	}
	name := Roles()[policy.RoleAgent]
	if phase == pkitypes.Staged {
		name = Roles()[policy.RoleMember] + nextSuffix
	}
	issuer, err := c.own.appliedCertificate(ctx, name)
	if err != nil {
		return nil, err
	}
	if issuer == nil { // the staged phase has just ended
		return func(contactRecord) bool { return false }, nil
	}
	digest := certs.KeyDigest(issuer)
	if phase == pkitypes.Staged {
		return func(row contactRecord) bool { return strings.Contains(row.Trusts, digest) }, nil
	}
	return func(row contactRecord) bool { return parseName(row.Certificate).Issuer == digest }, nil
}

func (c *AgentContacts) revoked(ctx context.Context, cert policy.Certificate) (bool, error) {
	var r issuedRecord // stays empty if there is no record
	if _, err := c.space.Load(ctx, issuedKey(cert.Issuer, cert.Serial), true, &r); err != nil {
		return false, err
	}
	return c.records.isRevoked(ctx, cert, renewalChainOf(cert, &r))
}

// agentDeadline returns the time at which a staged rotation stops waiting for agents, because the
// current CA is about to expire.
func (ro *ClusterRotation) agentDeadline(r rotation) time.Time {
	end := ro.own.Trusted().Signs.Issuers[policy.RoleMember].NotAfter
	r.Until = end
	r.limitDeadline(end)
	return r.Until
}

// waitsForAgents reports whether a staged rotation must not be applied automatically yet. The
// applied phase needs no such check, because it lasts until the previous certificates have expired.
func (ro *ClusterRotation) waitsForAgents(ctx context.Context, r *rotation) (bool, error) {
	if !ro.o.Now().Before(ro.agentDeadline(*r)) {
		return false, nil
	}
	report, err := ro.agents.report(ctx, r)
	return len(report.Behind) > 0, err
}

// addAgents adds the agents that the next step would cut off to the status of a rotation.
func (ro *ClusterRotation) addAgents(ctx context.Context, r *rotation, out *pkitypes.Rotation) error {
	report, err := ro.agents.report(ctx, r)
	agents := report.Behind
	if r.Phase == pkitypes.Idle {
		agents = report.Unenrolled
	}
	out.AgentsBehind, out.Agents = len(agents), agents[:min(len(agents), maxListed)]
	if r.Phase == pkitypes.Staged && len(agents) > 0 {
		out.AgentsUntil = new(ro.agentDeadline(*r))
		if slices.ContainsFunc(agents, func(a pkitypes.Agent) bool { return !a.Enrolled || a.Lost }) { // these need an admin
			out.Until = out.AgentsUntil
		}
	}
	return err
}
