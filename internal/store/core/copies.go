package core

import (
	"context"
	"errors"
	"io"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// maxStoreCopies is the maximum number of concurrent CopyStore and CopyConsul reads. Each read uses
// memory and keeps obsolete files on disk.
const maxStoreCopies = 4

// Copies is the part of Core that provides consistent copies of the entire state; callers reach it
// as Core.Copies.
type Copies struct {
	*base
	slots chan struct{} // semaphore that limits concurrent copySnapshot reads
}

// CopyStore calls read with a consistent snapshot of the data visible to etcd clients. The snapshot
// contains all writes acknowledged before the call. Without a quorum it contains the writes that
// this member has applied, as in etcd. It requires read permission on all keys.
//
// read must return when its context is canceled. That happens when ctx is done or when the state
// machine is being replaced, which waits for read.
func (c *Copies) CopyStore(ctx context.Context, who policy.Principal, read func(context.Context, *state.StoreCopy) error) error {
	permit := func() error { return c.control(who, policy.SnapshotRead, "") }
	return c.copySnapshot(ctx, who, copyOptions{policy.SnapshotRead.String(), permit, c.confirmLatest}, func(ctx context.Context, s *state.Snapshot) error {
		store, err := s.StoreCopy()
		if err != nil {
			return err
		}
		return read(ctx, store)
	})
}

// copyOptions describes how a snapshot is taken for a client.
type copyOptions struct {
	name    string                      // action in the audit log
	permit  func() error                // checks permissions
	confirm func(context.Context) error // waits until this member's state is recent enough
}

// copySnapshot calls read with a consistent snapshot of the state. It limits the number of
// concurrent reads.
func (c *Copies) copySnapshot(ctx context.Context, who policy.Principal, how copyOptions, read func(context.Context, *state.Snapshot) error) error {
	if err := c.checkRunning(ctx); err != nil {
		return err
	}
	if err := how.permit(); err != nil {
		return err
	}
	if err := c.commitAudit(who, how.name, ""); err != nil {
		return err
	}
	select {
	case c.slots <- struct{}{}:
		defer func() { <-c.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := how.permit(); err != nil { // permissions may have changed during the wait
		return err
	}
	if err := how.confirm(ctx); err != nil {
		return err
	}
	g := c.acquire()
	defer g.release()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(g.current, func() { cancel(errReplaced) })()
	s, err := g.machine.NewSnapshot()
	if err != nil {
		return err
	}
	return errors.Join(read(ctx, s), s.Close())
}

// confirmLatest waits until this member has applied all acknowledged writes. If no quorum is
// available, confirmLatest logs a warning and returns nil.
func (c *Copies) confirmLatest(ctx context.Context) error {
	var err error = ErrNoLeader
	if c.replog.Status().Leader != 0 { // without a leader, linearize would block
		limit, cancel := context.WithTimeout(ctx, c.timeout)
		defer cancel()
		if err = c.linearize(limit); err == nil {
			return nil
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	c.log.Warn("reading a snapshot without a quorum; it may be missing acknowledged writes", "error", err)
	return nil
}

var errReplaced = fault.New(fault.Unavailable, "the copy was interrupted because this member installed a snapshot from another member").WithHint("try again")

// CopyState writes a consistent snapshot of this member's entire state to the writer that begin
// returns. It requires read permission on all keys.
func (c *Copies) CopyState(ctx context.Context, who policy.Principal, begin func(state.SnapshotInfo) (io.Writer, error)) error {
	if err := c.checkRunning(ctx); err != nil {
		return err
	}
	if err := c.control(who, policy.SnapshotRead, ""); err != nil {
		return err
	}
	g := c.acquire()
	defer g.release()
	s, err := g.machine.NewSnapshot()
	if err != nil {
		return err
	}
	defer func() {
		if err := s.Close(); err != nil {
			c.log.Warn("failed to close a snapshot", "error", err)
		}
	}()
	w, err := begin(s.Info())
	if err != nil {
		return err
	}
	return s.Write(&whileCurrent{w: w, log: c.consensus, g: g, ctx: ctx})
}

// whileCurrent is a writer that fails once the state machine is replaced or the context is done.
// Failing early avoids blocking Install, which waits for all readers of the old state machine.
type whileCurrent struct {
	w   io.Writer
	log *consensus
	g   *generation
	ctx context.Context
}

// Write implements io.Writer.
func (w *whileCurrent) Write(p []byte) (int, error) {
	switch {
	case w.ctx.Err() != nil:
		return 0, w.ctx.Err()
	case w.log.stopped.Load():
		return 0, ErrStopped
	case w.g.current.Err() != nil:
		return 0, errReplaced
	}
	return w.w.Write(p)
}
