package health

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// TestPaceReports checks on a virtual clock that holdfast_needs does not keep the result of a round
// from before the member was ready, or from before a silent member returned.
func TestPaceReports(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		ready, returned := make(chan struct{}), make(chan struct{}, 1)
		begin := time.Now()
		var rounds []time.Duration
		paceReports(ctx, ready, returned, func() {
			rounds = append(rounds, time.Since(begin))
			switch len(rounds) {
			case 2:
				close(ready) // during a round, which may have missed the other members
			case 4:
				returned <- struct{}{}
			case 6:
				stop()
			}
		})
		want := []time.Duration{
			0, reportPause, 2 * reportPause, 2*reportPause + reportEvery,
			3*reportPause + reportEvery, 3*reportPause + 2*reportEvery,
		}
		if !slices.Equal(rounds, want) {
			t.Errorf("rounds began at %v, want %v", rounds, want)
		}
	})
}

func TestOnlyAnUnreachablePeerKeepsItsPreviousReport(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		err              error
		answers, invalid bool
	}{
		"invalid report":          {nil, true, true},
		"release without reports": {fault.New(fault.Unsupported, "unknown method"), true, false},
		"unreachable":             {context.DeadlineExceeded, false, false},
	} {
		c := contacts{by: map[uint64]contact{}}
		c.record(probe{}, []byte("{}"), nil, time.Now())
		if x := c.record(probe{}, []byte("{"), test.err, time.Now()); x.answers != test.answers || (x.invalid != nil) != test.invalid || (x.report == nil) != test.answers {
			t.Errorf("%s: got %+v, want %+v", name, x, test)
		}
		if x := c.record(probe{}, []byte("{}"), nil, time.Now()); !x.answers || x.invalid != nil || x.report == nil {
			t.Errorf("%s: a valid report afterward gives %+v", name, x)
		}
	}
}
