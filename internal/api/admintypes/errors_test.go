package admintypes

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzFault decodes any error answer of a server.
func FuzzFault(f *testing.F) {
	f.Add([]byte(`{"kind":1,"error":"x","hint":"y"}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		fuzztest.Bounded(t, len(body), func() {
			if DecodeFault(400, body) == nil {
				t.Error("an answer that is a refusal is no error")
			}
		})
	})
}
