package agentapi

import (
	"context"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// wireFactor is the memory for a result and its encoding in this protocol, as a multiple of its size.
const wireFactor = 2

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

// DiscoverWithinBudget calls discover, and reserves factor times the size of large results until the
// HTTP request of ctx completes. The directory measures the results and waits for their memory before
// it applies ops, so that waiting requests hold no memory.
func DiscoverWithinBudget(ctx context.Context, ops []catalog.Op, factor int64, discover func(context.Context) (catalog.Outcome, error)) (catalog.Outcome, error) {
	if !catalog.ReturnsMany(ops) {
		return discover(ctx)
	}
	share := budget.OfRequest(ctx)
	if share == nil {
		return discover(ctx)
	}
	share.Sized()

	reserve := func(size catalog.ResultSize) error {
		more := factor*size.Readable + size.Hidden - share.Reserved()
		if more <= 0 || size.Readable+size.Hidden <= budget.SmallBytes {
			return nil
		}
		return share.Grow(ctx, more)
	}
	out, err := discover(core.WithReservation(ctx, reserve))
	if err != nil {
		return out, err
	}

	// The state may have changed since the measurement, and a server of an earlier release announces
	// nothing.
	actual := out.Size()
	if excess := share.Reserved() - factor*actual; excess > 0 {
		share.Release(excess)
	}
	if err := reserve(catalog.ResultSize{Readable: actual}); err != nil {
		return catalog.Outcome{}, err
	}
	return out, nil
}
