package main

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/history"
)

const (
	lateReads    = 8                     // that wait for each member at the end of its pause
	readsArrive  = 50 * time.Millisecond // the time in which they reach its socket
	resumeWithin = 20 * time.Second      // after a pause of the leader
)

func (i *incident) pauseOne(ctx context.Context) error { return i.pause(ctx, i.claim(1)) }

func (i *incident) pauseMajority(ctx context.Context) error {
	return i.pause(ctx, i.claim(i.majority()))
}

// pauseLeader also requires that the former leader soon accepts writes again.
func (i *incident) pauseLeader(ctx context.Context) error {
	members := i.claim(1, i.c.leader(ctx))
	if err := i.pause(ctx, members); err != nil || len(members) == 0 || !i.lab.o.judgesLiveness() {
		return err
	}

	m, c := members[0], i.l.client()
	conn, err := i.c.client(m.slot)
	if err != nil {
		return err
	}
	return testkit.Poll(ctx, resumeWithin, func() error {
		_, outcome := c.do(ctx, m.slot, conn, history.Request{Kind: history.Put, Key: "probe", Value: i.l.unique()})
		if outcome != history.Answered {
			return fmt.Errorf("writes through %s fail after its pause: %s", m.Name, c.why)
		}
		return nil
	})
}

func (i *incident) pause(ctx context.Context, members []*member) error {
	defer i.release(members)
	if len(members) == 0 {
		return nil
	}
	i.note("%s", names(members))

	measure := i.length >= shortestFreeze && i.measurable(ctx, members)
	for _, m := range members {
		m.Signal(syscall.SIGSTOP)
	}
	if measure {
		i.rec.leaderFailed(ctx, frozen, i.l.tape.now(), members[0])
	} else {
		i.rec.abandon(i.l.tape.now())
	}
	wait(ctx, i.length-readsArrive)

	// A leader finds these reads before it learns that a successor has acknowledged newer writes.
	var reads sync.WaitGroup
	for _, m := range members {
		for range lateReads {
			reads.Go(func() { i.readLate(ctx, m) })
		}
	}
	wait(ctx, readsArrive)
	for _, m := range members {
		m.Signal(syscall.SIGCONT)
	}
	reads.Wait()
	return nil
}

// readLate sends a linearizable read to a paused member. The history shows whether it is stale.
func (i *incident) readLate(ctx context.Context, m *member) {
	c := i.l.client()
	conn, err := i.l.connection(m.slot, c.id)
	if err != nil {
		return
	}
	if _, outcome := c.do(ctx, m.slot, conn, history.Request{Kind: history.Range, Key: "probe"}); outcome == history.Answered {
		i.lab.tally("reads that waited for a paused member", 1)
	}
}
