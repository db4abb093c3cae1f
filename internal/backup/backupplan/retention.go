package backupplan

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// Expired returns the files that no point in time within the retention period needs, oldest first.
// These are the files before the newest full backup that is at least keep old. every is the regular
// interval between full backups.
//
// A wrong clock must not cost backups. The age of a full backup is therefore the sum of the
// intervals between the later ones, where an interval counts for at most every, and the latest
// interval that is much longer counts for nothing. A clock that jumps ahead looks like an outage of
// the schedule: both delay the removal of older files.
func (c *Cluster) Expired(now time.Time, keep, every time.Duration) []*File {
	var files []*File
	for _, h := range c.Histories {
		files = append(files, h.Files...)
	}
	since := now.Add(-keep)
	// The clock of a later leader may have been slow: a file is as young as those before it.
	young := slices.IndexFunc(files, func(f *File) bool { return f.Time.After(since) && !f.Time.After(now) })
	late := every + every/10 + 10*time.Second // a full backup may start this long after the previous one
	var age time.Duration
	later, jumped := now, false
	for i, f := range slices.Backward(files) {
		if !f.Full() || f.Problem != nil {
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
			return files[:i]
		}
	}
	return nil
}

// Remove deletes files, which are sorted oldest first, and calls removed after each. It skips files
// that the destination protects and returns their number.
//
// Full backups are deleted first. An interrupted removal then leaves incremental backups before the
// first full backup, which the plan ignores, and not a full backup that is followed by a gap.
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
		// A full backup that stays is only as useful as the files after it, which are younger and
		// so are locked for longer.
		return protected + len(logs), nil
	}
	err = parallel(logs, remove)
	return protected, err
}

// removeWait is how long a destination may take to delete one file.
const removeWait = 10 * time.Minute
