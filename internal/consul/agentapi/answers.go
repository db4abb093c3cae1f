package agentapi

import (
	"context"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// LookupWithinBudget calls lookup, and reserves factor times the size of a large result until the HTTP
// request of ctx completes. If it has to wait for memory, it drops the result first and repeats the
// query afterward, so that waiting requests hold no memory.
func LookupWithinBudget(ctx context.Context, r core.LookupRequest, factor int64, lookup func(core.LookupRequest) (core.Answer, error)) (core.Answer, error) {
	found, err := lookup(r)
	n := found.Bytes()
	if err != nil || n <= budget.SmallBytes || r.Query.Kind == catalog.QueryPair {
		return found, err
	}
	share := budget.OfRequest(ctx)
	if share == nil {
		return found, nil
	}
	share.Sized()
	more := factor*n - share.Reserved() // all lookups of a request share one response
	if more <= 0 || share.TryGrow(more) {
		return found, nil
	}
	found = core.Answer{}
	if err := share.Grow(ctx, more); err != nil {
		return found, err
	}
	r.MinIndex, r.Wait = 0, 0
	return lookup(r)
}
