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
	nodes, err := a.issuer().CutOff(ctx, &a.revoked, a.env.Now())
	if err != nil || len(nodes) == 0 || a.rpc == nil {
		return nodes, err
	}
	servers, err := a.memberNames(ctx) // with certificate files, a revoked server only gets a new issuer
	for _, name := range servers {
		delete(nodes, ascii.Lower(name))
	}
	return nodes, err
}

// noteAccess keeps the leader from marking a node again after its own agent has removed
// agent.AccessCheck with ops.
func (a *Agent) noteAccess(ctx context.Context, who policy.Principal, ops []catalog.Op) {
	node := agent.EndsWithdrawal(ops)
	if node == "" || who.Role() == policy.RoleAgent { // an issued certificate may just have been revoked
		return
	}
	caller, err := serverDirectory{a}.Identify(ctx, who, true) // deleting a missing check needs no permission
	if err != nil || caller.Check(policy.Write, policy.Resource{Space: policy.Node, Name: node}) != nil {
		return
	}
	if err := a.issuer().NoteAccess(ctx, node); err != nil {
		a.log.Warn("failed to record that a revoked node has a certificate file", "node", node, "error", err)
	}
}
