package clustercmd

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestUpgradeWithEarlierMember asks a member that reports no upgrade. The upgrade is finished only
// if that member knows the feature level of this version.
func TestUpgradeWithEarlierMember(t *testing.T) {
	t.Parallel()
	for level, earlier := range map[uint32]bool{state.MaxLevel - 1: true, state.MaxLevel: false} {
		member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				json.NewEncoder(w).Encode(admintypes.UpgradeStatus{FeatureLevel: level})
				return
			}
			w.WriteHeader(fault.Conflict.HTTPStatus())
			json.NewEncoder(w).Encode(admintypes.Problem{Kind: uint8(fault.Conflict), Error: "there is no upgrade to finish"})
		}))
		t.Cleanup(member.Close)
		for _, verb := range []string{"status", "finish"} {
			var out bytes.Buffer
			cmd := NewUpgrade()
			cmd.SetArgs([]string{verb, "--endpoints", member.URL})
			cmd.SetOut(&out)
			cmd.SetErr(&out)
			if err := cmd.ExecuteContext(t.Context()); err != nil {
				cmdutil.PrintError(&out, err)
			}
			if got := strings.Contains(out.String(), earlierVersionHint); got != earlier {
				t.Errorf("upgrade %s at level %d printed:\n%s", verb, level, &out)
			}
		}
	}
}
