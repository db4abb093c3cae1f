package health

import (
	"testing"
	"time"
)

func TestOneWrongClockChangesNothing(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	ahead, behind := now.AddDate(5, 0, 0), now.AddDate(-5, 0, 0)
	for _, test := range []struct {
		clocks             []time.Time
		reached, notPassed time.Time
	}{
		{[]time.Time{ahead, now, now}, now, now},
		{[]time.Time{now, now, behind}, now, now},
		{[]time.Time{ahead, now}, now, ahead},
		{[]time.Time{behind, now}, behind, now},
		{[]time.Time{now}, time.Time{}, time.Time{}},
	} {
		if reached, notPassed, ok := agree(test.clocks, 3); !reached.Equal(test.reached) || !notPassed.Equal(test.notPassed) || ok == reached.IsZero() {
			t.Errorf("%v: got %v, %v and %v", test.clocks, reached, notPassed, ok)
		}
	}
}
