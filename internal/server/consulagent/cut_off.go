package consulagent

import (
	"context"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// This file tells the leader's agent which agents have been revoked.

func (a *Agent) issuer() agenttls.Issuer {
	c := a.config.Consul
	return agenttls.Issuer{Store: a.issuedStore, Files: a.rpc != nil, Issuing: c.AutoEncrypt.AllowTLS && c.RPCFiles.VerifyIncoming}
}

// cutOffNodes implements agent.Options.CutOff.
func (a *Agent) cutOffNodes(ctx context.Context) (agent.CutOffNodes, error) {
	nodes, err := a.issuer().CutOff(ctx, a.env.Now())
	if err != nil || len(nodes) == 0 || a.rpc == nil {
		return nodes, err
	}
	servers, err := a.memberNames(ctx) // with certificate files, a revoked server only gets a new issuer
	for _, name := range servers {
		delete(nodes, ascii.Lower(name))
	}
	return nodes, err
}

// noteAccess keeps the leader from marking a node again after ops have removed its
// agent.AccessCheck.
func (a *Agent) noteAccess(ctx context.Context, who policy.Principal, ops []catalog.Op) {
	for _, op := range ops {
		if op.Verb != catalog.CheckDelete || op.Check.ID != agent.AccessCheck {
			continue
		}
		// Deleting a missing check needs no permission, and an issued certificate may just have been revoked.
		caller, err := serverDirectory{a}.Identify(ctx, who, true)
		if err != nil || who.Role() == policy.RoleAgent || caller.Check(policy.Write, policy.Resource{Space: policy.Node, Name: op.Check.Node}) != nil {
			continue
		}
		if err := a.issuer().NoteAccess(ctx, op.Check.Node); err != nil {
			a.log.Warn("failed to record that a revoked node has a certificate file", "node", op.Check.Node, "error", err)
		}
	}
}
