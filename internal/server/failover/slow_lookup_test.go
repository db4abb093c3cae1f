package failover

import (
	"context"
	"testing"

	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestLocateOutlastsADeadNameServer(t *testing.T) {
	testkit.OutlastsSlowLookup(t, func(ctx context.Context, at string) {
		f := &RemoteCluster{Endpoints: []string{"http://" + at}}
		f.Locate(ctx, member.Env{}, f.Is)
	})
}
