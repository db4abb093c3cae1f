package node

import (
	"context"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// approver decides with a member's state what Consul agents may do to other agents.
func approver(c *core.Core) agentapi.Approver {
	return func(ctx context.Context, who policy.Principal, a agentapi.Approval) error {
		return agentapi.Approve(ctx, c, who, a)
	}
}
