package discovery

import (
	"context"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

const (
	largeFound = 1 << 20 // size in bytes from which an answer counts as large
	jsonFactor = 5       // memory that is needed to convert an answer to JSON, as a multiple of its size
	entryBytes = 512     // average size of an entry of the catalog
)

// bounded is a directory that reserves room in the budget for large answers, until the HTTP request has ended.
type bounded struct{ consulapi.Directory }

// Lookup implements consulapi.Directory. If it has to wait for room, it drops the answer first and repeats the query afterwards, so that
// waiting requests need no memory.
func (d bounded) Lookup(ctx context.Context, who policy.Principal, r core.LookupRequest) (core.Answer, error) {
	found, err := d.Directory.Lookup(ctx, who, r)
	n := foundBytes(&found.Answer)
	if err != nil || n < largeFound {
		return found, err
	}
	share := budget.OfRequest(ctx)
	if share == nil {
		return found, nil
	}
	more := jsonFactor*n - share.Held() // several lookups of one request become one answer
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

// foundBytes returns about how much memory an answer takes.
func foundBytes(a *catalog.Answer) int64 {
	n := entryBytes * int64(len(a.Nodes)+len(a.Services)+len(a.Instances)+len(a.Checks)+len(a.Sessions)+len(a.Names))
	for i := range a.Pairs {
		n += int64(len(a.Pairs[i].Key)+len(a.Pairs[i].Value)) + entryBytes/4
	}
	for _, k := range a.Keys {
		n += int64(len(k)) + 16
	}
	return n
}
