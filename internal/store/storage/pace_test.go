package storage

import (
	"testing"
	"time"
)

func TestPace(t *testing.T) {
	t.Parallel()
	const piece, pieces = 32 << 10, 100
	for _, c := range []struct {
		name    string
		took    time.Duration // for a piece
		applied int64         // meanwhile
		want    int           // rests
	}{
		{"beside a few writes", time.Millisecond, 100, pieces * piece / paceBytes},
		{"a fast machine rests by time", paceWork / 10, 100, pieces / 10},
		{"nobody writes", time.Millisecond, 0, 0},
		{"writes would catch up", time.Millisecond, piece, 0},
	} {
		now, applied, rests := time.Unix(0, 0), int64(1<<30), 0
		p := newPace(now, applied)
		for range pieces {
			now, applied = now.Add(c.took), applied+c.applied
			if p.shouldPause(now, piece, applied) {
				rests++
			}
		}
		if rests != c.want {
			t.Errorf("%s: %d rests, want %d", c.name, rests, c.want)
		}
	}
}
