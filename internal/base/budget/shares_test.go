package budget

import (
	"context"
	"testing"
	"testing/synctest"

	"holdfast.dev/holdfast/internal/base/turns"
)

// from returns a new connection of a client without a name.
func from(host string) *namedConnection { return &namedConnection{host: host} }

// fill lets connections take responses of the given size until one is refused.
func fill(b *Budget, bytes int64, connect func() Reader) {
	for {
		a := b.Begin(connect())
		if !a.TryGrow(bytes) {
			return
		}
		a.Complete()
	}
}

func TestNoCallerHoldsTheWholeBudget(t *testing.T) {
	for _, size := range []int64{mb, 7 * mb, 30 * mb, 49 * mb, 99 * mb, 100 * mb, 1000 * mb} {
		run(t, func(t *testing.T, b *Budget) {
			fill(b, size, func() Reader { return from("paused") })

			if used := b.Stats().Used; used > max(100*mb, size) {
				t.Errorf("with responses of %d MiB, one caller holds %d MiB", size/mb, used/mb)
			}
			if !fits(b, from("other"), 16*mb) {
				t.Errorf("beside responses of %d MiB, another caller was refused", size/mb)
			}
			if !fits(b, from("paused"), min(size/2, 8*mb)) {
				t.Errorf("beside responses of %d MiB, a smaller response of the same host was refused", size/mb)
			}
		})
	}
}

func TestConnectionsAndHostsLeaveRoomForTheirCaller(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		onHost := func(host string) Reader { return &namedConnection{client: "fleet", host: host} }
		first := onHost("a")

		fill(b, 4*mb, func() Reader { return first })
		if !fits(b, onHost("a"), 4*mb) {
			t.Error("one connection has filled the share of its host")
		}

		fill(b, 4*mb, func() Reader { return onHost("a") })
		if !fits(b, onHost("b"), 4*mb) {
			t.Error("one host has filled the share of its caller")
		}
	})
}

func TestUsersOfOneHostHaveTheirOwnShares(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		begin := func(user string) *Answer {
			a := b.BeginFor(turns.Begin(turns.Caller{Client: user}), from("shared"))
			a.Sized()
			return a
		}
		for begin("paused").TryGrow(10 * mb) {
		}

		if !begin("other").TryGrow(10 * mb) {
			t.Error("another user was refused")
		}
	})
}

func TestWaitingBuildersDoNotKeepOtherCallersFromBeginning(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		hold(t, b, from("paused"), 500*mb)
		for range b.o.MaxBuilding {
			a := b.Begin(from("paused"))
			if !a.TryGrow(mb) || granted(grow(t.Context(), a, 500*mb)) {
				t.Fatal("want a response that begins, and then waits")
			}
		}

		if fits(b, from("paused"), mb) {
			t.Error("a caller builds more than MaxBuilding responses")
		}
		if !fits(b, from("other"), mb) {
			t.Error("another caller cannot begin")
		}
	})
}

func TestGrowingResponsesDoNotStarveALargeResponse(t *testing.T) {
	run(t, func(t *testing.T, b *Budget) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		current := hold(t, b, nil, 500*mb)
		waits := grow(ctx, b.Begin(nil), 500*mb)

		for range 2 {
			next := b.Begin(nil)
			next.TryGrow(mb)
			grow(ctx, next, 500*mb)
			current.End()
			synctest.Wait()
			current = next
		}
		if !granted(waits) {
			t.Error("responses that have begun always take the place outside the budget")
		}
	})
}
