package availability

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

var down = Member{Status: func(context.Context) (*admintypes.Status, error) { return nil, errors.New("refused") }}

// reporting returns a member of three that reports a problem from second from until second to.
func reporting(reason string, canLose int, from, to time.Duration) Member {
	began := time.Now()
	return Member{Name: "m", Status: func(context.Context) (*admintypes.Status, error) {
		s := &admintypes.Status{Quorum: admintypes.StatusQuorum{Voters: 3, Needed: 2, CanLose: 1}}
		if age := time.Since(began); age >= from*time.Second && age < to*time.Second {
			s.Needs, s.Quorum.CanLose = []admintypes.StatusNeed{{Reason: reason}}, canLose
		}
		return s, nil
	}}
}

func TestOutage(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		reason          string
		canLose         int
		from, to, lasts time.Duration // in seconds
		violated        bool
	}{
		"reported in time":         {"member-behind", 0, 29, 99, 60, false},
		"reported late":            {"member-behind", 0, 40, 99, 60, true},
		"brief outage":             {"member-behind", 0, 99, 99, 29, false},
		"cleared just before":      {"member-behind", 0, 0, 59, 60, false},
		"cleared while it lasts":   {"member-behind", 0, 0, 45, 60, true},
		"unrelated problem":        {"certificate-ends", 0, 0, 99, 60, true},
		"tolerance is not reduced": {"member-behind", 1, 0, 99, 60, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			o, m := Outage{Reduced: true}, reporting(test.reason, test.canLose, test.from, test.to)
			var err error
			for second := range time.Duration(90) {
				err = errors.Join(err, o.Observe(t.Context(), second < test.lasts, down, m))
				<-time.After(time.Second)
			}
			if (err != nil) != test.violated {
				t.Errorf("%s: got %v, want a violation: %t", name, err, test.violated)
			}
		})
	}
}

func TestAwait(t *testing.T) {
	t.Parallel()
	for second, violated := range map[time.Duration]bool{29: false, 40: true} {
		synctest.Test(t, func(t *testing.T) {
			if err := new(Outage).Await(t.Context(), reporting("no-leader", 0, second, 99)); (err != nil) != violated {
				t.Errorf("a problem from second %d: got %v, want a violation: %t", second, err, violated)
			}
			if err := AwaitCleared(t.Context(), reporting("no-leader", 0, 0, second)); (err != nil) != violated {
				t.Errorf("a problem until second %d: got %v, want a violation: %t", second, err, violated)
			}
		})
	}
}

func TestAwaitNeedsEveryResponse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, members := range [][]Member{nil, {down}, {down, reporting("no-leader", 0, 0, 999)}} {
			if new(Outage).Await(t.Context(), members...) == nil {
				t.Errorf("%d members: got no error, want one for the missing response", len(members))
			}
		}
	})
}

func TestAwaitClearedNoticesARelapse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if AwaitCleared(t.Context(), reporting("no-leader", 0, 2, 99), reporting("no-leader", 0, 0, 5)) == nil {
			t.Error("got no error, want a violation for the member whose problem returned")
		}
	})
}

// TestMissingResponses hides an outage from a client that gets only some responses from its member.
func TestMissingResponses(t *testing.T) {
	t.Parallel()
	for samples, violated := range map[string]bool{"xxxx?": true, "x-": true, "xxxx??": false} { // ?: unknown; -: no status
		synctest.Test(t, func(t *testing.T) {
			var o Outage
			var err error
			for second := range 90 {
				switch samples[second%len(samples)] {
				case '?':
					o.Unknown()
				case '-':
					err = errors.Join(err, o.Observe(t.Context(), true, down))
				default:
					err = errors.Join(err, o.Observe(t.Context(), true, reporting("", 1, 0, 0)))
				}
				<-time.After(time.Second)
			}
			if (err != nil) != violated {
				t.Errorf("%s: got %v, want a violation: %t", samples, err, violated)
			}
		})
	}
}
