package clustercmd

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

func TestSpare(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name                   string
		voters, answer, needed int
		learner, ok            bool
	}{
		{"alone", 1, 1, 1, false, true},
		{"one of two", 2, 2, 2, false, true},
		{"one of three", 3, 3, 2, false, true},
		{"one of three, another is silent", 3, 2, 2, false, false},
		{"a learner of a cluster that can lose none", 3, 2, 2, true, true},
		{"one of three, the others are silent", 3, 1, 2, false, true},
		{"one of five, another is silent", 5, 4, 3, false, true},
		{"one of five, two are silent", 5, 3, 3, false, false},
		{"a member of a release that does not count", 0, 0, 0, false, true},
	} {
		s := admintypes.Status{Learner: c.learner, Quorum: admintypes.StatusQuorum{Voters: c.voters, Answer: c.answer, Needed: c.needed, CanLose: max(c.answer-c.needed, -1)}}
		if err := checkSafeRestart(&s); (err == nil) != c.ok {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestRestartBesideImpairedMembers(t *testing.T) {
	t.Parallel()
	for behind, safe := range map[string]bool{"": false, "2": false, "1": true, "12": false} {
		s := admintypes.Status{Member: "1", Quorum: admintypes.StatusQuorum{Voters: 3, Answer: 3, Needed: 2}}
		for _, id := range []string{"1", "2", "3"} {
			s.Members = append(s.Members, admintypes.StatusMember{ID: id, Answers: true, Behind: strings.Contains(behind, id)})
		}
		if err := checkSafeRestart(&s); (err == nil) != safe {
			t.Errorf("restart of member 1 without tolerance, while %q is behind: got %v, want safe = %t", behind, err, safe)
		}
		s.Needs = []admintypes.StatusNeed{{Reason: "members-disconnected"}}
		if checkSafeRestart(&s) == nil {
			t.Errorf("restart of member 1, while %q is behind and the other members are disconnected: got no error, want a refusal", behind)
		}
	}
}

// TestAwaitSpare: a member that is being restarted comes back, and the next one may go.
func TestAwaitSpare(t *testing.T) {
	t.Parallel()
	silent := admintypes.Status{Quorum: admintypes.StatusQuorum{Voters: 3, Answer: 2, Needed: 2}}
	whole := admintypes.Status{Quorum: admintypes.StatusQuorum{Voters: 3, Answer: 3, Needed: 2, CanLose: 1}}
	asked := 0
	err := awaitSafeRestart(t.Context(), time.Hour, time.Microsecond, func(context.Context) error {
		switch asked++; asked {
		case 1:
			return errors.New("no member answers")
		case 2:
			return checkSafeRestart(&silent)
		}
		return checkSafeRestart(&whole)
	})
	if err != nil || asked != 3 {
		t.Errorf("after %d answers: %v", asked, err)
	}
	err = awaitSafeRestart(t.Context(), 0, time.Hour, func(context.Context) error { return checkSafeRestart(&silent) })
	if err == nil || !strings.Contains(err.Error(), "2 of 3") {
		t.Errorf("without waiting: %v", err)
	}
}

// TestWaitingMembersHaveNames: an ID alone does not say which host is to be upgraded.
func TestWaitingMembersHaveNames(t *testing.T) {
	var text strings.Builder
	printUpgrade(&text, &admintypes.UpgradeInfo{Level: 3, Waiting: []string{"0a", "0b"}, Names: []string{"one", ""}})
	printUpgrade(&text, &admintypes.UpgradeInfo{Level: 3, Waiting: []string{"0c"}})
	if s := text.String(); !strings.Contains(s, "  0a  one\n  0b\n") || !strings.HasSuffix(s, "  0c\n") {
		t.Error(s)
	}
}

func TestRestartNeedsOneWorkingKey(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		slots  []admintypes.SealSlot
		reason string
		ok     bool
	}{
		"a wrong key":              {[]admintypes.SealSlot{{}}, problem.KEKSourceMismatch.Reason, false},
		"a provider that hangs":    {[]admintypes.SealSlot{{InUse: true, Unavailable: true}}, problem.KeyProviderUnavailable.Reason, false},
		"one of two providers":     {[]admintypes.SealSlot{{Unavailable: true}, {InUse: true}}, problem.KeyProviderUnavailable.Reason, true},
		"an unrelated key problem": {nil, problem.ReencryptionBlocked.Reason, true},
	} {
		keys := admintypes.SealState{Slots: c.slots, Problems: []admintypes.SealProblem{{Reason: c.reason}}}
		if err := checkSafeRestart(&admintypes.Status{Learner: true, RestartBlocker: admintypes.RestartBlocker(keys)}); (err == nil) != c.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
