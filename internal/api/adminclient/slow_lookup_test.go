package adminclient

import (
	"context"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestRequestsOutlastADeadNameServer(t *testing.T) {
	origin := func(at string) pkitypes.Origin { return pkitypes.Origin{Authority: "web", Members: []string{at}} }
	for name, call := range map[string]func(context.Context, string){
		"Locate": func(ctx context.Context, at string) { Locate(ctx, testEnv(), origin(at)) },
		"Trust":  func(ctx context.Context, at string) { NewCRLClient(testEnv(), origin(at)).Trust(ctx) },
		"List": func(ctx context.Context, at string) {
			NewCRLClient(testEnv(), origin(at)).List(ctx, "web", CRLVersion{})
		},
		"DialGRPC": func(ctx context.Context, at string) {
			New(Options{Endpoints: []string{"https://" + at}, Env: testEnv()}).DialGRPC(ctx)
		},
	} {
		t.Run(name, func(t *testing.T) { testkit.OutlastsSlowLookup(t, call) })
	}
}
