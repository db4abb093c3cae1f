package clustercmd

import (
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func TestLeaseIDsAreHexadecimalOrDecimal(t *testing.T) {
	for text, want := range map[string][]uint64{
		"694d7a8c5b3e1f05": {0x694d7a8c5b3e1f05}, "7587855690253917957": {7587855690253917957},
		"0000000000000010": {16}, "0x10": {16}, "10": {16, 10}, "0": nil, "": nil, "lock": nil,
	} {
		if got := leaseIDs(text); !slices.Equal(got, want) {
			t.Errorf("leaseIDs(%q) = %v, want %v", text, got, want)
		}
	}
}

func TestIntervalSubtractsTotalsButNotCurrentValues(t *testing.T) {
	sample := func(since int64, c callerUsage) admintypes.Usage {
		return admintypes.Usage{Members: []admintypes.UsageMember{{Since: time.Unix(since, 0)}}, Callers: []callerUsage{c}}
	}
	before := sample(1, callerUsage{Requests: 5, Errors: 3, Watches: 2})
	got, err := usageBetween(before, sample(1, callerUsage{Requests: 7, Errors: 1, Watches: 2}))
	if want := (callerUsage{Requests: 2, Watches: 2}); err != nil || got.Callers[0] != want {
		t.Errorf("got %+v (%v), want %+v", got.Callers, err, want)
	}
	if _, err := usageBetween(before, sample(2, callerUsage{})); err == nil {
		t.Error("got no error, want an error because a member has restarted")
	}
}

func TestTopEscapesNames(t *testing.T) {
	var out strings.Builder
	w := cmdutil.NewTable(&out)
	new(top).printCallers(w, []callerUsage{{Name: "a\x1b[2J\nforged"}})
	if err := w.Flush(); err != nil || !strings.Contains(out.String(), `"a\x1b[2J\nforged"`) {
		t.Errorf("got %q (%v), want a quoted name", &out, err)
	}
}
