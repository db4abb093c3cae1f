package agentapi

import (
	"context"
	"fmt"
	"net"
	"testing"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestWaitingListsLeaveRoomForRenewals(t *testing.T) {
	t.Parallel()
	caller := turns.Caller{Queue: turns.NewQueue(1, nil)}
	other := turns.Begin(caller)
	defer other.End()
	if err := other.Take(t.Context()); err != nil {
		t.Fatal(err)
	}
	waiting := make(chan struct{})
	d := &directory{lookup: func(ctx context.Context, _ core.LookupRequest) (core.Answer, error) {
		work := turns.From(ctx)
		released := work.OnWait
		work.OnWait = func() { released(); close(waiting) }
		return core.Answer{KnownLeader: true}, work.Take(ctx)
	}}
	address, _ := serve(t, listen(t), ServerOptions{Directory: d, Principal: open, MaxActive: 1, Caller: func(net.Conn) turns.Caller { return caller }})
	c, listed := client(t, options(address)), make(chan error)
	go func() {
		_, err := c.Lookup(t.Context(), anybody, question1())
		listed <- err
	}()
	<-waiting
	if _, err := c.RenewSession(t.Context(), anybody, "id"); err != nil {
		t.Errorf("a renewal beside a waiting list returned %v, want success", err)
	}
	if other.End(); <-listed != nil {
		t.Error("the list failed after its wait, want success")
	}
	testkit.Eventually(t, "the end of the turn", func() error {
		if s := caller.Queue.Stats(); s.Running != 0 || s.Abandoned != 0 {
			return fmt.Errorf("got %+v after the answer, want no turn that runs or was abandoned", s)
		}
		return nil
	})
}
