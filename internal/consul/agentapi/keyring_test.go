package agentapi

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzKeyringBodies checks that an error never quotes a body, which may contain a key.
func FuzzKeyringBodies(f *testing.F) {
	f.Add([]byte(`{"keys":["X4SYOinf2pTAcAHRhpj7dA=="],"verb":"list","report":{"keys":["00"]}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		fuzztest.Limit(t, len(body))
		for _, into := range []any{new(gossipkeys.Query), new(gossipkeys.Keyring), new(gossipkeys.Command), new(gossipkeys.Result)} {
			if err := decodeKeyring(body, into); err != nil && !errors.Is(err, ErrBadAnswer) {
				t.Error(err)
			}
		}
	})
}
