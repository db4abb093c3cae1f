package undo

import (
	"context"
	"crypto/rand"
	"errors"
	"strconv"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/wait"
)

const (
	// renewPeriod lets several renewals fail, as during an election, before a hold expires.
	renewPeriod = admintypes.UndoHoldTTL / 6
	// releaseTimeout is short, because a hold that is not released expires.
	releaseTimeout = 3 * time.Second
)

// A HoldSender sends a hold to a member.
type HoldSender func(context.Context, admintypes.UndoHold) (admintypes.UndoHeld, error)

// Hold keeps automatic compactions from discarding a revision until release is called, also while the
// command waits for a confirmation. release is never nil.
func Hold(ctx context.Context, send HoldSender, scope admintypes.UndoScope, revision int64) (release func(), err error) {
	hold := admintypes.UndoHold{UndoScope: scope, ID: rand.Text(), Revision: revision}
	result, err := send(ctx, hold)
	if errors.Is(err, admintypes.ErrNoRoute) {
		return func() {}, nil // The member runs an earlier release.
	}
	if err != nil || !result.Held {
		return func() {}, err
	}

	renewing, stop := context.WithCancel(ctx)
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for range wait.Every(renewing, renewPeriod) {
			attempt, cancel := context.WithTimeout(renewing, renewPeriod)
			_, _ = send(attempt, hold) // If the revision is lost, the next read reports it.
			cancel()
		}
	})

	return func() {
		stop()
		renewer.Wait()

		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		hold.Revision = 0
		_, _ = send(ending, hold)
	}, nil
}

// HoldStopped keeps the revision of an undo that a quota has stopped for admintypes.StoppedUndoTTL, and
// reports whether it is held. The undo has left the quota full, so the next write of an application would
// otherwise compact the history that has the remaining keys.
func HoldStopped(ctx context.Context, send HoldSender, scope admintypes.UndoScope, revision int64) bool {
	result, err := send(ctx, admintypes.UndoHold{UndoScope: scope, ID: stoppedID(revision), Revision: revision, Stopped: true})
	return err == nil && result.Held
}

// ReleaseStopped ends the hold of HoldStopped, if there is one, once an undo has written the remaining keys.
func ReleaseStopped(ctx context.Context, send HoldSender, scope admintypes.UndoScope, revision int64) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	_, _ = send(ctx, admintypes.UndoHold{UndoScope: scope, ID: stoppedID(revision)}) // Otherwise, the hold expires.
}

// stoppedID is not random, because the command that finishes the undo must know it.
func stoppedID(revision int64) string { return "stopped-" + strconv.FormatInt(revision, 10) }
