package rebuild

import (
	"context"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/state"
)

// RefuseRival is exported for the external tests.
func RefuseRival(ctx context.Context, c config.Cluster, deployment, dataDir string) error {
	return refuseRival(ctx, c, deployment, dataDir)
}

func TestOnlyMajorityOfListedHostsSeeds(t *testing.T) {
	t.Parallel()
	for names, want := range map[string]bool{"a": false, "a,": false, "a,a": false, "a,x,y": false, "a,c": true} {
		var members []state.Member
		for name := range strings.SplitSeq(names, ",") {
			members = append(members, state.Member{Name: name})
		}
		if got := hasMajority(config.Cluster{Members: []string{"a", "b", "c"}}, members); got != want {
			t.Errorf("members %q: got %v, want %v", names, got, want)
		}
	}
}
