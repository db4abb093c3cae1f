package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/history"
)

// The faults in this file kill a member in the middle of a certain piece of work.

// upTo returns a random time below limit.
func (i *incident) upTo(limit time.Duration) time.Duration {
	return time.Duration(i.rng.Int64N(int64(limit)))
}

// killStarting kills a member ten times before it is ready, or just after. No start may fail.
func (i *incident) killStarting(ctx context.Context) error {
	members := i.claim(1)
	defer i.release(members)
	if len(members) == 0 {
		return nil
	}
	m := members[0]
	i.note("%s", m.Name)
	i.rec.abandon(i.l.tape.now())
	i.c.down(m)

	crash := regexp.MustCompile(`"level":"fatal"|panic`)
	for range 10 {
		offset := len(m.logFrom(0))
		if err := i.c.up(m); err != nil {
			return err
		}
		wait(ctx, i.upTo(i.length+1))
		i.c.down(m)

		status := m.Cmd.ProcessState.Sys().(syscall.WaitStatus)
		if status.Signal() != syscall.SIGKILL || crash.Match(m.logFrom(offset)) {
			i.lab.wrong("start", fmt.Sprintf("a start of %s after a kill failed (%v)\n%s", m.Name, m.Cmd.ProcessState, tail(m.log)))
		}
		i.lab.tally("interrupted starts", 1)
	}
	return i.c.up(m)
}

// killCompacting kills a member while it compacts its history and rewrites its tables.
func (i *incident) killCompacting(ctx context.Context) error {
	members := i.claim(1)
	if len(members) == 0 {
		return nil
	}
	m := members[0]
	conn, err := i.c.client(m.slot)
	if err == nil {
		err = i.c.ready(ctx, m, recoverWithin)
	}
	if err != nil {
		i.release(members)
		return err
	}

	var work sync.WaitGroup
	defer work.Wait()
	busy, stop := context.WithCancel(ctx)
	defer stop()
	work.Go(func() {
		for c := i.l.client(); busy.Err() == nil; wait(busy, time.Millisecond) {
			// The history needs every event, so the watchers must have passed the revision.
			revision := i.lab.watchedRevision()
			if _, outcome := c.do(busy, m.slot, conn, history.Request{Kind: history.Compact, Revision: revision}); outcome == history.Answered {
				i.lab.tally("compactions before a kill", 1)
			}
			_, _ = conn.Defragment(busy, m.URL(clustertest.Client)) // the kill interrupts it
		}
	})
	wait(ctx, 20*time.Millisecond+i.upTo(300*time.Millisecond))
	return i.kill(ctx, members, "")
}

// watchedRevision returns the revision that all watchers have reached.
func (lab *laboratory) watchedRevision() int64 {
	var next []int64
	for _, w := range lab.watchers {
		next = append(next, w.next.Load())
	}
	return slices.Min(next) - 1
}

// killSnapshot lets a follower need a snapshot three times. It kills the receiver during the transfer,
// the sender during the transfer, and the receiver just after the installation.
func (i *incident) killSnapshot(ctx context.Context) error {
	leader, _ := i.roles(ctx)
	prefix := ballast + i.l.unique() + "/"
	if err := i.writeMegabytes(ctx, leader, prefix); err != nil {
		return err
	}

	for _, stage := range []string{"receiving a snapshot", "sending a snapshot", "installed a snapshot"} {
		if err := i.killAtStage(ctx, stage); err != nil {
			return err
		}
		if err := i.lab.awaitHealed(ctx); err != nil {
			return err
		}
	}
	return i.deleteMegabytes(ctx, leader, prefix)
}

// killAtStage lets a follower need a snapshot, and kills the first member that logs stage.
func (i *incident) killAtStage(ctx context.Context, stage string) error {
	leader, followers := i.roles(ctx)
	i.c.down(followers[0])
	err := i.outrun(ctx, leader)
	offsets := map[*member]int{}
	for _, m := range i.c.all() {
		offsets[m] = len(m.logFrom(0))
	}
	if err := errors.Join(err, i.c.up(followers[0])); err != nil {
		return err
	}

	// The kill must follow the line closely, so the interval is shorter than that of testkit.Poll.
	line := regexp.MustCompile(stage)
	for deadline := time.Now().Add(testkit.Patience); ctx.Err() == nil && time.Now().Before(deadline); wait(ctx, 2*time.Millisecond) {
		for m, offset := range offsets {
			if line.Match(m.logFrom(offset)) {
				wait(ctx, i.upTo(150*time.Millisecond))
				i.c.down(m)
				i.note("%s after %q", m.Name, stage)
				return i.c.up(m)
			}
		}
	}
	return fmt.Errorf("no member has logged %q\n%s", stage, tail(followers[0].log))
}

// logFrom returns the member's log from an offset on. A log that cannot be read is empty.
func (m *member) logFrom(offset int) []byte {
	f, err := os.Open(m.log)
	if err != nil {
		return nil
	}
	defer f.Close()
	text, _ := io.ReadAll(io.NewSectionReader(f, int64(offset), math.MaxInt64))
	return text
}
