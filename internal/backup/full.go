package backup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// fullBackup is a scheduled full backup in progress.
type fullBackup struct {
	name   backupfile.Name
	cancel context.CancelFunc
	done   chan error
	bytes  int64 // valid once done has the result
}

// startFull starts a full backup, which runs concurrently with the incremental backups and is
// canceled when ctx is done. It returns once the log position of the backup is known.
func (s *Service) startFull(ctx, stepCtx context.Context) {
	c := &s.chain
	if c.at.Index == 0 {
		s.holdLog(s.o.Replica.Status().Applied) // the backup is taken at this index or later
	}
	ctx, cancel := context.WithCancel(ctx)
	f := &fullBackup{cancel: cancel, done: make(chan error, 1)}
	c.full = f
	store, schedule, r := c.store, c.schedule, Request{Recipients: c.schedule.Recipients, history: c.history}
	// A new history may be a clone's. It deletes nothing before the original has had time to say so.
	expire := len(c.rivals.summaries) == 0 || s.o.Now().Sub(c.begun).Abs() >= rivalSilence
	begun := make(chan backupfile.Info, 1)
	s.background.Go(func() {
		defer cancel()
		started := s.o.Now()
		info, err := s.writeTo(ctx, store, r, begun, &f.bytes)
		f.done <- err
		close(begun)
		if err == nil {
			s.o.Log.Info("full backup completed", "to", schedule.To, "revision", info.Revision)
		}
		// Clean up even after a failure, because the destination may be full.
		if err := s.cleanUp(ctx, store, schedule, r.history, started, expire); err != nil && ctx.Err() == nil {
			s.o.Log.Warn("cannot remove expired backups", "to", schedule.To, "error", err)
		}
	})
	select {
	case info, ok := <-begun:
		if !ok {
			return // finishFull handles the error
		}
		if f.name = fullName(info, r.Recipients); c.at.Index == 0 {
			c.at = positionOf(info)
			s.holdLog(info.Index)
		}
	case <-stepCtx.Done():
		s.cancelFull()
	}
}

func fullName(i backupfile.Info, recipients []string) backupfile.Name {
	return backupfile.Name{
		Kind: backupfile.KindState, Cluster: i.Cluster, Index: i.Index, Time: i.Time, History: i.History, Keys: backupfile.KeysTag(i.Code, recipients),
	}
}

// cancelFull cancels the full backup in progress, if any.
func (s *Service) cancelFull() {
	if f := s.chain.full; f != nil {
		f.cancel()
		s.chain.full = nil
	}
}

// finishFull makes the pending full backup the base of the chain, once it is complete and the
// incremental backups have reached its index.
func (s *Service) finishFull(ctx context.Context, now time.Time) {
	c := &s.chain
	f := c.full
	if f == nil || len(f.done) == 0 {
		return
	}
	err := <-f.done
	if err == nil && c.at.Index < f.name.Index {
		f.done <- nil
		c.nextLog = time.Time{}
		return
	}
	if c.full, c.fullFailed = nil, err != nil; err != nil {
		c.nextFull = now.Add(retryFullAfter)
		s.recordFailure(err, now)
		return
	}
	c.base, c.tip = f.name, f.name
	s.restartRotation() // No restore of the newest writes needs the rest of the round.
	s.recordFull(ctx, f.name.String(), f.bytes)
	// Report the backup only after a listing confirms it.
	c.checks.all, c.checks.chain, c.checks.chainCost, c.nextLog = time.Time{}, time.Time{}, 0, time.Time{}
}

// writeTo writes a full backup to store. It sends the header to begun before writing the first
// byte, and counts the bytes written in size.
func (s *Service) writeTo(ctx context.Context, store blobstore.Store, r Request, begun chan<- backupfile.Info, size *int64) (backupfile.Info, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	header := make(chan backupfile.Info, 1)
	out, in := io.Pipe()
	// The state is pinned during the write, which prevents the state machine from being replaced or
	// closed. A stalled destination must not keep the state pinned indefinitely.
	defer context.AfterFunc(ctx, func() { out.CloseWithError(context.Cause(ctx)) })()
	stuck := time.AfterFunc(stuckAfter, func() { cancel(errStuck) })
	defer stuck.Stop()
	wrote := make(chan error, 1)
	go func() {
		_, err := s.write(ctx, r, progressWriter{in, stuck, size}, func(i backupfile.Info) { header <- i })
		in.CloseWithError(err) // a nil error signals EOF
		wrote <- err
	}()
	select {
	case err := <-wrote:
		return backupfile.Info{}, err
	case info := <-header:
		begun <- info
		err := store.Put(ctx, fullName(info, r.Recipients).String(), out)
		out.CloseWithError(errPutEnded)
		werr := <-wrote
		switch {
		case err == nil:
			err = werr
		case errors.Is(context.Cause(ctx), errStuck):
			err = errStuck
		}
		return info, err
	}
}

var (
	errPutEnded = errors.New("the backup destination stopped accepting data")
	errStuck    = errors.New("the backup destination has accepted no data for ten minutes")
)

// progressWriter is a writer that counts bytes and resets the stall timer on each write.
type progressWriter struct {
	io.Writer
	stuck *time.Timer
	size  *int64
}

// Write implements io.Writer.
func (m progressWriter) Write(p []byte) (int, error) {
	m.stuck.Reset(stuckAfter)
	*m.size += int64(len(p))
	return m.Writer.Write(p)
}

// abandonedAfter is how long another writer's unfinished upload or obsolete note remains.
const abandonedAfter = 24 * time.Hour

// cleanUp removes the unfinished uploads that were started for the history own before the given
// time. If expire is set, it also removes expired files.
func (s *Service) cleanUp(ctx context.Context, store blobstore.Store, schedule *Schedule, own backuptypes.History, before time.Time, expire bool) error {
	limit, cancel := context.WithTimeoutCause(ctx, stuckAfter, blobstore.ErrNoAnswer)
	defer cancel()
	plan, err := s.readPlan(limit, store, "")
	if err != nil {
		return err
	}
	cluster := plan.Cluster(s.o.Cluster)
	_, err = blobstore.RemoveUnfinished(limit, store, func(o blobstore.Object) bool {
		n, ok := backupfile.ParseName(o.Name)
		switch old := before.Sub(o.Modified) > abandonedAfter; {
		case strings.HasPrefix(o.Name, probeName): // it may be in use, and its age depends on the file server's clock
			return false
		case !ok || n.Cluster != s.o.Cluster:
			return old && !blobstore.IsURL(schedule.To)
		case n.History != own && (cluster.History(n.History) != nil || cluster.Competing() != nil): // a copy may be writing it
			return old
		}
		return n.Time.Before(before.Truncate(time.Millisecond))
	})
	if err != nil && ctx.Err() == nil {
		s.o.Log.Warn("cannot remove unfinished uploads", "to", schedule.To, "error", err)
	}
	// The retention period may have been extended while the backup was written.
	current, err := s.scheduled(ctx)
	if err != nil || !expire || cluster == nil || current == nil || current.To != schedule.To {
		return err
	}
	protected, err := backupplan.Remove(ctx, store, cluster.Expired(own, s.o.Now(), current.Keep, current.Every), func(*backupplan.File) {})
	if protected > 0 {
		s.o.Log.Info("the backup destination does not permit deleting expired backups yet", "to", schedule.To, "files", protected)
	}
	return cmp.Or(err, backupplan.RemoveNotes(limit, store, plan, func(n backupfile.Note) bool {
		return (n.To == s.o.Cluster || n.Cluster == s.o.Cluster) && plan.Obsolete(n) && before.Sub(n.Time) > abandonedAfter
	}))
}
