package backupplan

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// Expired returns the files that are not needed to restore any point in time within the retention
// period, oldest first. These are the files before the newest full backup whose age is at least
// keep. every is the regular interval between full backups.
//
// A wrong clock must not cause backups to be deleted. The age of a full backup is therefore
// computed as the sum of the intervals between the later full backups. An interval that is much
// longer than every counts only as every, and the most recent such interval does not count at all.
// A forward clock jump is thus treated like an outage of the schedule: both delay the removal of
// older files.
//
// An archived full backup counts like a readable one. However, if the retention period begins with
// an archived full backup, an earlier readable full backup is kept as well while it leads into that
// period, or while it is the newest readable one.
//
// own is the caller's history. See expirable for the files that are considered.
func (c *Cluster) Expired(own backuptypes.History, now time.Time, keep, every time.Duration) []*File {
	files := c.expirable(own)
	base := oldestNeeded(files, now, keep, every)
	if base > 0 { // a clone's full backup does not replace the files of the history beside it
		contested := c.Contested(c.History(files[base].History))
		if i := slices.IndexFunc(files, func(f *File) bool { return contested != nil && f.History == contested[0].ID }); i >= 0 && files[i].History != files[base].History {
			base = i
		}
	}
	if base == 0 || !files[base].Archived() {
		return files[:base]
	}
	readable := func(f *File) bool { return f.Full() && f.Problem == nil }
	for i, f := range slices.Backward(files[:base]) {
		if !readable(f) {
			continue
		}
		span, _ := c.History(f.History).SpanAt(f.Index)
		if f.History == files[base].History && span.End.Index >= files[base].Index || !slices.ContainsFunc(files[base:], readable) {
			unneeded := slices.DeleteFunc(slices.Clone(files[i:base]), func(f *File) bool { return !f.Full() || !f.Archived() })
			return slices.Concat(files[:i], unneeded)
		}
		break
	}
	return files[:base]
}

// expirable returns the files that the writer of a history may delete. While another history
// competes with it, these are only its own files since the competition began, because the earlier
// files may be the past of both.
func (c *Cluster) expirable(own backuptypes.History) (files []*File) {
	var since time.Time
	for _, k := range c.contests {
		if k.end == openEnd && k.mark.Time.After(since) {
			since = k.mark.Time
		}
	}
	for _, h := range c.Histories {
		if h.ID == own || since.IsZero() && own == c.Newest().ID {
			files = append(files, h.Files...)
		}
	}
	first := slices.IndexFunc(files, func(f *File) bool { return since.IsZero() || f.Full() && f.Time.After(since) })
	if first < 0 {
		return nil
	}
	return files[first:]
}

// oldestNeeded returns the position in files of the full backup with which the retention period
// begins, or 0 if there is none.
func oldestNeeded(files []*File, now time.Time, keep, every time.Duration) int {
	since := now.Add(-keep)
	// A later leader's clock may have been slow, so a file never counts as older than the files
	// before it.
	young := slices.IndexFunc(files, func(f *File) bool { return f.Time.After(since) && !f.Time.After(now) })
	late := every + every/10 + 10*time.Second // longest normal interval between two full backups
	var age time.Duration
	later, jumped := now, false
	for i, f := range slices.Backward(files) {
		if !f.Full() || f.Problem != nil && !f.Archived() {
			continue
		}
		switch interval := later.Sub(f.Time); {
		case interval <= late:
			age += max(interval, -every)
		case jumped:
			age += every
		default:
			jumped = true
		}
		later = f.Time
		if age >= keep && !f.Time.After(since) && (young < 0 || i < young) {
			return i
		}
	}
	return 0
}

// NewestArchived returns the time of the newest archived file that has not expired, or the zero
// time.
func (c *Cluster) NewestArchived(now time.Time, keep, every time.Duration) time.Time {
	var newest *File
	for _, h := range c.Histories {
		for _, f := range h.Files {
			if f.Archived() {
				newest = f
			}
		}
	}
	if newest != nil && !slices.Contains(c.Expired(c.Newest().ID, now, keep, every), newest) {
		return newest.Time
	}
	return time.Time{}
}

// Remove deletes files, which must be sorted oldest first, and calls removed after each deletion.
// It skips files that the destination protects and returns their number.
//
// Full backups are deleted first. If the removal is interrupted, it leaves incremental backups
// before the first full backup, which the plan ignores, rather than a full backup followed by a
// gap.
func Remove(ctx context.Context, store blobstore.Store, files []*File, removed func(*File)) (protected int, err error) {
	var mu sync.Mutex
	remove := func(f *File) error {
		ctx, cancel := context.WithTimeoutCause(ctx, removeWait, blobstore.ErrNoAnswer)
		defer cancel()
		err := store.Remove(ctx, f.String())
		mu.Lock()
		defer mu.Unlock()
		if errors.Is(err, blobstore.ErrProtected) {
			protected++
			return nil
		}
		if err == nil {
			removed(f)
		}
		return err
	}
	var logs []*File
	for _, f := range files {
		if !f.Full() {
			logs = append(logs, f)
		} else if err := remove(f); err != nil {
			return protected, err
		}
	}
	if protected > 0 {
		// A retained full backup requires the subsequent incremental backups. The incremental
		// backups are newer, so their locks already expire later.
		return protected + len(logs), nil
	}
	err = parallel(logs, remove)
	return protected, err
}

// removeWait is the timeout for deleting one file.
const removeWait = 10 * time.Minute

// RemoveNotes deletes the notes that match, unless the destination protects them.
func RemoveNotes(ctx context.Context, store blobstore.Store, p *Plan, match func(backupfile.Note) bool) error {
	return parallel(p.Notes, func(n backupfile.Note) error {
		if !match(n) {
			return nil
		}
		if err := store.Remove(ctx, n.String()); !errors.Is(err, blobstore.ErrProtected) {
			return err
		}
		return nil
	})
}
