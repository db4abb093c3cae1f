package memberagent

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// approver decides with a member's state what Consul agents may do to other agents.
func approver(c *core.Core) agentapi.Approver {
	return func(ctx context.Context, who policy.Principal, a agentapi.Approval) error {
		err := agentapi.Approve(ctx, c, who, a)
		if errors.Is(err, state.ErrPermissionDenied) && a.Operation != agentapi.JoinPool { // no subject can have these permissions
			return state.ErrPermissionDenied.WithHint("send the request to a member's Consul port, with an admin certificate")
		}
		return err
	}
}
