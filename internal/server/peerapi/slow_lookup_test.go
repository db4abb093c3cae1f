package peerapi

import (
	"context"
	"net/url"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestRequestsOutlastADeadNameServer(t *testing.T) {
	var d Dialer
	for name, call := range map[string]func(context.Context, string){
		"PeerStatuses": func(ctx context.Context, at string) { d.PeerStatuses(ctx, []string{"http://" + at}) },
		"Expect":       func(ctx context.Context, at string) { d.Expect(ctx, []string{"http://" + at}, nil) },
		"Replace":      func(ctx context.Context, at string) { d.Replace(ctx, url.URL{Scheme: "http", Host: at}, "m", nil) },
	} {
		t.Run(name, func(t *testing.T) { testkit.OutlastsSlowLookup(t, call) })
	}
}
