package backup

import (
	"encoding/json"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzImportedSuspension reads any marker of an etcd snapshot. The marker supplies only a schedule, so
// it cannot make another cluster a relative of this cluster.
func FuzzImportedSuspension(f *testing.F) {
	for _, marker := range []string{"", "null", `{"to":""}`, `{"to":"s3://backups/production"}`, `{"to":"/backups","cluster":"7"}`} {
		f.Add([]byte(marker))
	}
	f.Fuzz(func(t *testing.T, marker []byte) {
		fuzztest.Limit(t, len(marker))
		s := ImportedSuspension(marker, time.Unix(1e9, 0))
		if s == nil {
			return
		}

		if s.To == "" || s.Cluster != 0 {
			t.Errorf("got the destination %q and the cluster %d, want a destination and no cluster", s.To, s.Cluster)
		}
		if _, err := json.Marshal(s); err != nil {
			t.Errorf("the suspension cannot be stored: %v", err)
		}
	})
}
