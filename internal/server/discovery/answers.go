package discovery

import (
	"context"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

const (
	largeResult = 1 << 20 // minimum size in bytes of a large result
	jsonFactor  = 5       // memory needed to encode a result as JSON, as a multiple of its size
)

// bounded is a directory that reserves memory from the budget for large results until the HTTP
// request completes.
type bounded struct{ consulapi.Directory }

// Lookup implements consulapi.Directory. If it has to wait for memory, it drops the result first
// and repeats the query afterwards, so that waiting requests hold no memory.
func (d bounded) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error) {
	found, err := d.Directory.Lookup(ctx, who, r)
	n := found.Bytes()
	if err != nil || n < largeResult {
		return found, err
	}
	share := budget.OfRequest(ctx)
	if share == nil {
		return found, nil
	}
	more := jsonFactor*n - share.Reserved() // all lookups of a request share one response
	if more <= 0 || share.TryGrow(more) {
		return found, nil
	}
	found = core.Answer{}
	if err := share.Grow(ctx, more); err != nil {
		return found, err
	}
	r.MinIndex, r.Wait = 0, 0
	return d.Directory.Lookup(ctx, who, r)
}
