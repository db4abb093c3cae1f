package peerapi

import (
	"encoding/json"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzReplace reads what a member with an empty disk asks, and what it is answered.
func FuzzReplace(f *testing.F) {
	f.Add([]byte(`{"name":"m1","peerURLs":["https://10.0.0.1:2380"]}`))
	f.Add([]byte(`{"member":"7","members":[{"id":"7","name":"","peerURLs":["https://10.0.0.1:2380"],"clientURLs":null,"isLearner":true}]}`))
	f.Add([]byte(`{"member":"8","members":[{"id":"x"}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if q, err := decodeReplaceRequest(data); err == nil {
			again, err := json.Marshal(q)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := decodeReplaceRequest(again); err != nil {
				t.Errorf("%s is refused: %v", again, err)
			}
		}
		if member, members, err := decodeReplaceAnswer(data); err == nil && (len(members) == 0 || member != members[0].ID && len(members) == 1) {
			t.Errorf("member %d of %v", member, members)
		}
	})
}
