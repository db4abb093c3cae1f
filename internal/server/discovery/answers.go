package discovery

import (
	"context"

	"holdfast.dev/holdfast/internal/consul/agentapi"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// jsonFactor is the memory needed to encode a result as JSON, as a multiple of its size.
const jsonFactor = 5

// bounded is a directory that reserves memory from the budget for large results until the HTTP
// request completes.
type bounded struct{ consulapi.Directory }

// Lookup implements consulapi.Directory.
func (d bounded) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error) {
	return agentapi.LookupWithinBudget(ctx, r, jsonFactor, func(r core.LookupRequest) (core.Answer, error) { return d.Directory.Lookup(ctx, who, r) })
}

// Discover implements consulapi.Directory.
func (d bounded) Discover(ctx context.Context, who policy.Principal, ops []catalog.Op) (catalog.Outcome, error) {
	return agentapi.DiscoverWithinBudget(ctx, ops, jsonFactor, func(ctx context.Context) (catalog.Outcome, error) {
		return d.Directory.Discover(ctx, who, ops)
	})
}
