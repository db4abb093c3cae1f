package core

import (
	"context"
	"errors"
	"io"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// maxStoreCopies is how many calls of CopyStore and CopyConsul read at a time: each takes memory, and keeps replaced files on the disk.
const maxStoreCopies = 4

// Copies hands out the state as a whole.
type Copies struct {
	*base
	places chan struct{} // one for each call of copySnapshot that reads
}

// CopyStore lets read have what etcd's clients may see, as of one moment: everything that was acknowledged before the call or, where
// there is no quorum, what this member has, as in etcd. It needs the right to read everything. The context that read gets ends when it
// has to return, because the call has ended or the state is replaced, which waits for it.
func (c *Copies) CopyStore(ctx context.Context, who policy.Principal, read func(context.Context, *state.StoreCopy) error) error {
	permit := func() error { return c.control(who, policy.SnapshotRead, "") }
	return c.copySnapshot(ctx, who, copying{policy.SnapshotRead.String(), permit, c.confirmNewest}, func(ctx context.Context, s *state.Snapshot) error {
		store, err := s.StoreCopy()
		if err != nil {
			return err
		}
		return read(ctx, store)
	})
}

// copying says how a state is copied for a client.
type copying struct {
	name    string                      // for the audit record
	permit  func() error                // checks the rights
	confirm func(context.Context) error // returns when this member's state is new enough
}

// copySnapshot lets read have the state of one moment. A limited number of calls read at the same time.
func (c *Copies) copySnapshot(ctx context.Context, who policy.Principal, how copying, read func(context.Context, *state.Snapshot) error) error {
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
	case c.places <- struct{}{}:
		defer func() { <-c.places }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := how.permit(); err != nil { // it may have waited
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

// confirmNewest returns when this member has everything that was acknowledged, or nobody can tell.
func (c *Copies) confirmNewest(ctx context.Context) error {
	var err error = ErrNoLeader
	if c.replog.Status().Leader != 0 { // it would wait for one
		limit, cancel := context.WithTimeout(ctx, c.timeout)
		defer cancel()
		if err = c.linearize(limit); err == nil {
			return nil
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	c.log.Warn("a snapshot is read without a quorum: it may lack writes that were acknowledged", "error", err)
	return nil
}

var errReplaced = fault.New(fault.Unavailable, "this member has received a newer state from another member during the copy").WithHint("try again")

// CopyState writes the whole state that this member has, as of one moment, to the writer that begin returns for it. It needs the right
// to read everything.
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
			c.log.Warn("a copy of the state cannot be closed", "error", err)
		}
	}()
	w, err := begin(s.Info())
	if err != nil {
		return err
	}
	return s.Write(&whileCurrent{w: w, log: c.consensus, g: g, ctx: ctx})
}

// whileCurrent is a writer that fails once the machine is replaced or the call has ended: installing a new machine waits for the
// readers of the old one.
type whileCurrent struct {
	w   io.Writer
	log *consensus
	g   *generation
	ctx context.Context //nolint:containedctx // of one call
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
