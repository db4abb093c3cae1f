package clustercmd

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func TestStatusCheckIgnoresReasons(t *testing.T) {
	t.Parallel()
	status := admintypes.Status{Quorum: admintypes.StatusQuorum{Voters: 1}}
	status.Report(problem.StoreFills, "nearly full", "compact")
	status.Report(problem.DiskFills, "little space", "enlarge")
	member := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(status); err != nil {
			t.Error(err)
		}
	}))
	defer member.Close()
	for _, test := range []struct {
		args string
		err  error
		text string
	}{
		{"--check --ignore store-fills", cmdutil.ExitCode(1), "ignored (store-fills): nearly full\nproblems:\n  ! little space"},
		{"--check --ignore store-fills,disk-fills", nil, "little space\nno other problems found"},
		{"--check --ignore store-fills --ignore disk-fills -o json", nil, `"reason": "store-fills"`},
		{"--check --ignore store-full", cmdutil.ErrUsage, "did you mean store-fills?"},
		{"--check --ignore NOSPACE", cmdutil.ErrUsage, "did you mean no-space?"},
		{"--ignore store-fills", cmdutil.ErrUsage, "requires --check"},
	} {
		var out strings.Builder
		cmd := NewStatus()
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		cmd.SetArgs(append(strings.Fields(test.args), "--endpoints", member.URL))
		err := cmd.ExecuteContext(t.Context())
		if err != nil {
			cmdutil.PrintError(&out, err)
		}
		if !errors.Is(err, test.err) || !strings.Contains(out.String(), test.text) {
			t.Errorf("status %s returned %v and printed\n%s\nwant %v and %q", test.args, err, &out, test.err, test.text)
		}
	}
}
