package wait

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestGrid: timers that start at different times expire together.
func TestGrid(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, began := NewGrid(), time.Now()
		first := g.Next(time.Second)
		<-time.After(930 * time.Millisecond)
		if a, b := <-g.Next(100*time.Millisecond), <-first; !a.Equal(b) || a.Sub(began) != time.Second {
			t.Errorf("the timers expired after %v and %v", a.Sub(began), b.Sub(began))
		}
		if at := <-g.Next(time.Second); at.Sub(began) != 2*time.Second || g.Count(time.Second) != 2 {
			t.Errorf("period %d ended after %v", g.Count(time.Second), at.Sub(began))
		}
	})
}
