package discovery

import (
	"encoding/json"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzDefinitions: the services and checks of a configuration are all taken, or refused.
func FuzzDefinitions(f *testing.F) {
	f.Add([]byte(`{"services":[{"name":"x"}],"checks":[{"ttl":1}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Bounded(t, len(data), func() {
			var lists struct{ Services, Checks []json.RawMessage }
			if json.Unmarshal(data, &lists) == nil {
				if s, c, err := definitions(lists.Services, lists.Checks); err == nil && (len(s) != len(lists.Services) || len(c) != len(lists.Checks)) {
					t.Errorf("%d services and %d checks of %s", len(s), len(c), data)
				}
			}
		})
	})
}
