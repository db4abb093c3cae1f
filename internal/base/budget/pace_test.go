package budget

import (
	"context"
	"testing"
	"time"
)

// aboutAWindow is the longest time for which a stalled client may keep memory that others need.
const aboutAWindow = DefaultPaceWindow + 500*time.Millisecond

// attempt asks for memory with a timeout, and releases it again. It reports whether it got the memory.
func attempt(b *Budget, reader Reader, bytes int64, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	a := b.Begin(reader)
	defer a.End()
	return a.Grow(ctx, bytes) == nil
}

func TestStalledReaderIsCutWhateverTheTimeouts(t *testing.T) {
	for name, c := range map[string]struct{ timeout, pause time.Duration }{
		"patient":         {time.Minute, 0},
		"etcdctl":         {5 * time.Second, 0},
		"impatient":       {900 * time.Millisecond, 100 * time.Millisecond},
		"refused at once": {0, time.Second},
		"rare":            {time.Millisecond, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, b *Budget) {
				paused := from("paused")
				hold(t, b, paused, 200*mb)
				pass(time.Hour)

				served := make(chan struct{})
				go func() {
					defer close(served)
					for !attempt(b, from("other"), 200*mb, c.timeout) {
						<-time.After(c.pause)
					}
				}()

				pass(DefaultPaceWindow - time.Millisecond)
				if paused.Closed() {
					t.Error("the reader was cut early, want it to get one window")
				}
				pass(aboutAWindow - DefaultPaceWindow)
				if s := b.Stats(); !paused.Closed() || s.Cut != 1 || s.Used != 0 {
					t.Errorf("got %+v after one window, want the reader to be cut", s)
					paused.Close()
				}
				<-served
			})
		})
	}
}

func TestSlowReaderFinishesUnlessItsMemoryIsNeeded(t *testing.T) {
	for name, others := range map[string]func(*testing.T, *Budget){
		"idle member": func(*testing.T, *Budget) {},
		"responses that fit": func(t *testing.T, b *Budget) {
			hold(t, b, from("other"), 20*mb).End()
		},
		"wait that has ended": func(t *testing.T, b *Budget) {
			huge, next := hold(t, b, from("fast"), 500*mb), b.Begin(from("other"))
			grow(t.Context(), next, 45*mb)
			pass(time.Second)
			huge.End()
			next.End()
			pass(20 * time.Second)
		},
		"caller at its own limit": func(_ *testing.T, b *Budget) {
			fill(b, 500*mb, func() Reader { return from("other") })
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, b *Budget) {
				slow := from("slow")
				hold(t, b, slow, 45*mb)
				for range 5 {
					others(t, b)
					pass(5 * time.Second)
				}

				if slow.Closed() {
					t.Error("the reader was cut, although no response needed its memory")
				}
			})
		})
	}
}

func TestSteadyReaderIsNotCut(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		steady := from("steady")
		a := hold(t, b, steady, 500*mb)
		grow(t.Context(), b.Begin(from("other")), 500*mb)
		for range 60 {
			pass(time.Second)
			a.Taken(mb / 2)
		}

		if steady.Closed() {
			t.Error("a reader of 5 MiB in each window was cut")
		}
	})
}

// The buffers of a socket accept megabytes, and a program can pause in the middle of several responses.
func TestEarlierProgressDoesNotDelayTheCut(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		paused := from("paused")
		hold(t, b, paused, 500*mb)
		other := hold(t, b, paused, 40*mb)
		grow(t.Context(), b.Begin(from("other")), 500*mb)
		pass(time.Second)
		other.Release(39 * mb)

		pass(aboutAWindow)
		if s := b.Stats(); !paused.Closed() || s.Cut != 1 {
			t.Errorf("got %+v one window after the reader stalled, want one cut", s)
		}
	})
}

func TestClosedConnectionReturnsItsBytes(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		gone := from("gone")
		hold(t, b, gone, 500*mb)
		gone.Close()
		if !fits(b, from("other"), 500*mb) {
			t.Error("a response was refused because of a closed connection")
		}

		gone = from("gone")
		hold(t, b, gone, 500*mb)
		gone.Close()
		pass(DefaultPaceWindow / checksPerWindow)
		if s := b.Stats(); s.Used != 0 || s.Cut != 0 {
			t.Errorf("got %+v while no response waits, want no bytes and no cut", s)
		}
	})
}

func TestReconnectingReaderDoesNotStarveOthers(t *testing.T) {
	for name, c := range map[string]struct {
		hosts    []string
		patience time.Duration // after which a stalled client reconnects by itself
	}{
		"after each cut":       {[]string{"a"}, time.Hour},
		"before each cut":      {[]string{"a"}, 4 * time.Second},
		"with many":            {[]string{"a", "a", "a", "a", "a", "a"}, time.Hour},
		"from several callers": {[]string{"a", "b", "a", "b"}, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, b *Budget) {
				for _, host := range c.hosts {
					go stallForever(t.Context(), b, host, c.patience)
				}
				pass(1234 * time.Millisecond)

				// This caller never waits, so it is never in the queue when memory becomes free.
				served := 0
				for range 60 {
					if fits(b, from("other"), 500*mb) {
						served++
					}
					pass(2 * time.Second)
				}
				if served < 10 {
					t.Errorf("%d of 60 attempts succeeded, want at least 10", served)
				}
			})
		})
	}
}

func TestOnlyTheStalledHostOfAFleetGivesWay(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		onHost := func(host string) Reader { return &namedConnection{client: "fleet", host: host} }
		hold(t, b, onHost("paused"), 500*mb)
		fits(b, from("other"), 500*mb)
		pass(aboutAWindow)

		if fits(b, onHost("paused"), 500*mb) {
			t.Error("the stalled host got the memory back, want it to give way")
		}
		if !fits(b, onHost("healthy"), 500*mb) {
			t.Error("a healthy host of the same client was refused")
		}
	})
}

// stallForever asks for a huge response, reads nothing, and reconnects whenever it has lost its connection.
func stallForever(ctx context.Context, b *Budget, host string, patience time.Duration) {
	for ctx.Err() == nil {
		conn := from(host)
		a := b.Begin(conn)
		if a.Grow(ctx, 500*mb) != nil {
			return
		}
		a.Complete()

		for end := time.Now().Add(patience); !conn.Closed() && time.Now().Before(end); {
			select {
			case <-ctx.Done():
				return
			case <-time.After(10 * time.Millisecond):
			}
		}
		conn.Close()
	}
}

func TestNewRequestPassesTheQueuedConnectionsOfAPausedProgram(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		for range 30 {
			go stallForever(t.Context(), b, "shared", time.Hour)
		}
		pass(time.Second)

		if !attempt(b, from("shared"), 500*mb, aboutAWindow) {
			t.Error("a request of the same host was not served within one window")
		}
	})
}

func TestIdleBudgetKeepsNoState(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		hold(t, b, from("paused"), 500*mb)
		fits(b, from("other"), 500*mb)
		pass(time.Minute)

		b.mu.Lock()
		defer b.mu.Unlock()
		if n := len(b.held) + len(b.unread) + len(b.refused) + len(b.stalled) + len(b.deprived); n > 0 || b.checking || b.outside != nil {
			t.Errorf("%d entries remain, and the timer runs: %t; want neither", n, b.checking)
		}
	})
}
