package failover

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func FuzzSuccessorName(f *testing.F) {
	f.Add("https://a:2379", uint64(1))
	f.Add("https://a:2379,https://[::1]:2379", uint64(1<<63))
	f.Add("x (cluster zz)", uint64(0))
	f.Add("", uint64(1)) // a successor that has no address
	f.Add(" (cluster 1)", uint64(1))
	f.Fuzz(func(t *testing.T, at string, cluster uint64) {
		fuzztest.Limit(t, len(at))
		if got := ParseSuccessor(at); slices.Contains(got.Endpoints, "") {
			t.Errorf("%q has an empty address", at)
		}
		got := ParseSuccessor(successorName(at, cluster))
		want := slices.DeleteFunc(strings.Split(at, ","), func(url string) bool { return url == "" })
		if !strings.Contains(at, " (cluster") && (got.Cluster != cluster || !slices.Equal(got.Endpoints, want)) {
			t.Errorf("%q, %x: got %+v", at, cluster, got)
		}
	})
}
