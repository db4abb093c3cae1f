package undo

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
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

// HoldStopped keeps the history of an undo that a quota has stopped for admintypes.StoppedUndoTTL, and
// reports whether it is held. The undo has left the quota full, so the next write of an application would
// otherwise compact the history that has the remaining keys.
func (j *Job) HoldStopped(ctx context.Context, send HoldSender) bool {
	result, err := send(ctx, j.stoppedHold(j.Oldest))
	return err == nil && result.Held
}

// ReleaseStopped ends the hold of an earlier attempt at the same undo, if there is one.
func (j *Job) ReleaseStopped(ctx context.Context, send HoldSender) {
	ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
	defer cancel()
	_, _ = send(ctx, j.stoppedHold(0)) // Otherwise, the hold expires.
}

// stoppedHold derives its ID from what the undo writes. The command that finishes the undo therefore has
// the same ID, and an undo of only some of the keys has another.
func (j *Job) stoppedHold(revision int64) admintypes.UndoHold {
	digest := sha256.Sum256(fmt.Appendf(nil, "%d %#v %t %v", j.Oldest, j.Selectors, j.PartialNames, j.UndoActions))
	return admintypes.UndoHold{UndoScope: j.Scope(j.Selectors[0]), ID: hex.EncodeToString(digest[:]), Revision: revision, Stopped: true}
}
