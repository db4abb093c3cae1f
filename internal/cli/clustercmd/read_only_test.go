package clustercmd

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestReadOnlyOffWarnsAfterFailover(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ successor, flag, want string }{
		{"", "--force", ""},
		{"https://b:2379", "--output=json", "until this cluster makes it read-only"},
		{"https://b:2379", "--force", "Both clusters may accept writes"},
	} {
		var state atomic.Pointer[admintypes.StatusReadOnly]
		state.Store(&admintypes.StatusReadOnly{Successor: c.successor})
		member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodGet {
				json.NewEncoder(w).Encode(admintypes.Status{ReadOnly: state.Load()})
				return
			}
			state.Store(nil)
			json.NewEncoder(w).Encode(admintypes.ReadOnlyAnswer{})
		}))
		t.Cleanup(member.Close)
		var stdout, stderr strings.Builder
		cmd := NewReadOnly()
		cmd.SetArgs([]string{"off", c.flag, "--endpoints", member.URL})
		cmd.SetOut(&stdout)
		cmd.SetErr(&stderr)
		err := cmd.ExecuteContext(t.Context())
		if got := stderr.String(); err != nil || !strings.Contains(got, c.want) || !strings.Contains(got, c.successor) || c.want == "" && got != "" {
			t.Errorf("%+v: got %q and %v", c, got, err)
		}
	}
}
