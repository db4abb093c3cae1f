package consulapi

import (
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

func TestBlockingServiceListFetchesOnlyNamesOnce(t *testing.T) {
	t.Parallel()
	l := start(t, nil)
	l.ok("GET", "/v1/catalog/services?index=1000&wait=1ms", "")
	l.dir.mu.Lock()
	defer l.dir.mu.Unlock()
	asked := slices.DeleteFunc(slices.Clone(l.dir.lookups), func(r core.LookupRequest) bool { return r.Query.Kind != catalog.QueryServiceNames })
	if len(asked) != 1 || !asked[0].Part.Names || asked[0].MinIndex != 1000 {
		t.Errorf("got the lookups %+v, want one that waits for the names", asked)
	}
}
