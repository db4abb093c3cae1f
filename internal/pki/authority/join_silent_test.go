package authority

import (
	"errors"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestSameNameByAccident: a name replaces a member only with a token that was made after the member had fallen silent.
func TestSameNameByAccident(t *testing.T) {
	t.Parallel()
	members := []state.Member{{ID: 1, Name: "a"}, {ID: 2, Name: "debian"}}
	for name, test := range map[string]struct {
		silent []string
		joins  string
		want   string
	}{
		"made after the loss":            {[]string{memberName(2)}, "debian", "debian"},
		"made while all answered":        {[]string{}, "debian", ""},
		"another one was silent":         {[]string{memberName(1)}, "debian", ""},
		"another name":                   {[]string{memberName(2)}, "b", ""},
		"made by a version without this": {nil, "debian", "debian"},
	} {
		if got := (&tokenRecord{Silent: test.silent}).nameToReplace(test.joins, members); got != test.want {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
	}
	if h := newHouse(t); h.Joining.unreachableMembers() == nil {
		t.Error("a new token looks as if an earlier version had made it")
	}
}

// TestAdviseSilent: a host that cannot join because a member is away learns which one, and what to do.
func TestAdviseSilent(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		silent []state.Member
		want   string
	}{
		"the same name":  {[]state.Member{{ID: 2, Name: "debian"}}, "start this host with a new token"},
		"another name":   {[]state.Member{{ID: 2, Name: "b"}}, "a newly created token and --name b"},
		"has no name":    {[]state.Member{{ID: 2}}, "has never started"},
		"nobody is away": {nil, ""},
	} {
		err := withUnreachableHint(core.ErrUnhealthy, pkitypes.JoinRequest{Name: "debian"}, test.silent)
		if hint := fault.From(err).Hint; !errors.Is(err, core.ErrUnhealthy) || !strings.Contains(hint, test.want) || (hint == "") != (test.want == "") {
			t.Errorf("%s: %v, %q; want %q", name, err, hint, test.want)
		}
	}
}
