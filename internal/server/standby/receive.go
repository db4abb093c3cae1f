package standby

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
)

// keepFollowing follows the cluster and reconnects as needed. keepFollowing returns nil when ctx is
// canceled, or an error if the standby cannot continue.
func (f *Follower) keepFollowing(ctx context.Context) error {
	for f.dir.Phase() != failover.Diverged {
		err := f.follow(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if own, ok := errors.AsType[localError](err); ok {
			f.setState(admintypes.StateWaiting, own.Error(), "")
			return own.error
		}
		if errors.Is(err, backup.ErrDiverged) || errors.Is(err, backup.ErrHistoryUnknown) {
			reason := fault.From(err).Reason
			if err := f.dir.Diverge(reason); err != nil {
				return err
			}
			f.setDiverged(reason)
			break
		}
		pause := retryPause
		if err != nil {
			f.noteDisconnect(err)
			if errors.As(err, new(copyError)) {
				pause = copyPause
			}
		}
		wait.For(ctx, pause)
	}
	<-ctx.Done()
	return nil
}

// copyError is an error during a full copy. The standby waits longer before retrying after a
// copyError.
type copyError struct{ error }

func (e copyError) Unwrap() error { return e.error }

// localError is an error in the standby itself rather than in the connection or the cluster, so
// retrying does not help.
type localError struct{ error }

func (e localError) Unwrap() error { return e.error }

// localPort matches the local port in a network error message, which differs for each connection.
var localPort = regexp.MustCompile(`:[0-9]+->`)

// noteDisconnect records why the connection was lost.
func (f *Follower) noteDisconnect(err error) {
	before := f.Status()
	text := oneLine(err)
	hint := fault.From(err).Hint
	if errors.Is(err, failover.ErrOtherCluster) {
		hint = "if the followed cluster was restored or has failed over, run `holdfast standby reseed` to set this copy aside and follow the new cluster"
	}
	f.setState(admintypes.StateWaiting, text, hint)
	if before.State == admintypes.StateWaiting && localPort.ReplaceAllString(before.Reason, "") == localPort.ReplaceAllString(text, "") {
		return
	}
	args := []any{"error", err}
	if hint != "" {
		args = append(args, "hint", hint)
	}
	f.log.Warn("the standby is not connected; retrying", args...)
}

// follow receives data from the cluster over one connection.
func (f *Follower) follow(ctx context.Context) error {
	recipient, err := f.dir.Recipient()
	if err != nil {
		return localError{err}
	}
	c := *f.o.Config
	member.DeriveServer(&c) // the host's address may have changed
	r := backup.FollowRequest{Standby: f.o.Config.Name, Recipient: recipient, Public: member.PublicEndpoints(&c), Cluster: f.followed()}
	if !f.needsFullCopy {
		r.After = f.dir.Position()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out, in := io.Pipe()
	copied := make(chan struct{})
	go func() {
		defer close(copied)
		err := backup.FollowCluster(ctx, f.client(), r, in)
		in.CloseWithError(err) // nil means EOF
	}()
	err = f.receive(ctx, wire.NewPartReader(out), r.After.Index == 0)
	cancel()
	out.CloseWithError(context.Canceled)
	<-copied
	if errors.Is(err, backup.ErrLogCut) {
		f.log.Warn("the cluster no longer has the log entries that this standby needs, so the full state is being copied again; the current copy is kept until that completes")
		f.needsFullCopy = true
		f.setState(admintypes.StateCopying, "", "")
		return nil
	}
	return err
}

// receive applies incoming files to the directory: first a full state if one is needed, and then
// log entries.
func (f *Follower) receive(ctx context.Context, in *wire.PartReader, full bool) error {
	if full {
		if err := in.Next(); err != nil {
			return err
		}
		if err := f.receiveFullState(ctx, in); err != nil {
			return markLocal(ctx, in, copyError{err})
		}
	}
	flushed, dirty := f.o.Env.Now(), false
	defer func() {
		if dirty {
			if err := f.dir.Flush(); err != nil {
				f.log.Error("failed to flush the most recently received entries", "error", err)
			}
		}
	}()
	for {
		if err := in.Next(); err != nil {
			if errors.Is(err, io.EOF) {
				return nil // the cluster expects the standby to reconnect
			}
			return err
		}
		before := f.dir.Position()
		covered, err := f.dir.Apply(in)
		if err != nil {
			return markLocal(ctx, in, err)
		}
		if f.Status().State != admintypes.StateFollowing {
			f.setState(admintypes.StateFollowing, "", "")
			f.log.Info("the standby is following the cluster", "cluster", admintypes.HexID(f.dir.Followed().Cluster), "revision", f.dir.Revision())
		}
		f.updateProgress(covered)
		after := f.dir.Position()
		dirty = dirty || after != before
		if now := f.o.Env.Now(); dirty && now.Sub(flushed) >= flushEvery {
			if err := f.dir.Flush(); errors.Is(err, diskspace.ErrFull) {
				return err // the standby continues when there is space
			} else if err != nil {
				return localError{err}
			}
			flushed, dirty = now, false
		}
	}
}

// markLocal marks err as a localError if it originated in the standby, where retrying does not
// help. Errors from the connection or the cluster may be transient.
func markLocal(ctx context.Context, in *wire.PartReader, err error) error {
	var f *fault.Error
	if ctx.Err() != nil || in.Err() != nil || errors.As(err, &f) && f.Kind != fault.Unsupported {
		return err
	}
	return localError{err}
}

// receiveFullState receives a full state.
func (f *Follower) receiveFullState(ctx context.Context, in io.Reader) error {
	f.setState(admintypes.StateCopying, "", "")
	f.log.Info("copying the cluster's full state")
	start, total, next := f.o.Env.Now(), int64(0), int64(progressBytes)
	err := f.dir.Begin(ctx, in, func(n int64) {
		total += n
		f.mu.Lock()
		f.status.Copied = total
		f.mu.Unlock()
		if total >= next {
			next += progressBytes
			f.log.Info("copying the cluster's full state", "received", fmt.Sprintf("%d MiB", total>>20))
		}
	})
	if err != nil {
		return err
	}
	f.needsFullCopy = false
	f.updateProgress(f.dir.Followed().Time)
	f.log.Info("copied the cluster's full state", "cluster", admintypes.HexID(f.dir.Followed().Cluster), "revision", f.dir.Revision(),
		"received", fmt.Sprintf("%d KiB", total>>10), "took", f.o.Env.Now().Sub(start).Round(time.Millisecond))
	return nil
}

// progressBytes is the number of bytes copied between progress messages.
const progressBytes = 512 << 20
