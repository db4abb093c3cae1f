package backupplan

import (
	"cmp"
	"context"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// A restore carries over the revocations in all later backups. It reports a later file that is
// missing or corrupt, but refuses to do without a file that the destination lists and does not
// deliver. This file predicts that refusal without a key.

// maxOpened limits the requests of OpenIncremental. A week of backups can have 120,000 files.
const maxOpened = 5000

// OpenIncremental opens the newest incremental backups that Read has taken on trust, and sets the
// Problem of those that are unusable. It sets p.Unopened if there are too many to open them all.
func (p *Plan) OpenIncremental(ctx context.Context, store blobstore.Store) error {
	var files []*File
	for _, c := range p.Clusters {
		for _, h := range c.Histories {
			for _, f := range h.logs {
				if f.Header == nil && f.Problem == nil {
					files = append(files, f)
				}
			}
		}
	}
	if len(files) > maxOpened {
		slices.SortFunc(files, func(a, b *File) int { return b.Time.Compare(a.Time) })
		p.Unopened = files[maxOpened].Time
		files = files[:maxOpened]
	}
	return p.Open(ctx, store, files)
}

// Open opens those of the given files of p that Read has taken on trust, and sets the Problem of
// those that are unusable.
func (p *Plan) Open(ctx context.Context, store blobstore.Store, files []*File) error {
	err := parallel(files, func(f *File) error {
		if f.Header != nil || f.Problem != nil {
			return nil
		}
		err := f.readHeader(ctx, store)
		if blobstore.Withheld(f.Problem) && !f.Archived() { // One of thousands of requests may fail by chance.
			f.Problem = nil
			err = f.readHeader(ctx, store)
		}
		f.Header = nil // The lineage must rest on the same headers as that of a restore.
		return err
	})
	if err != nil {
		return err
	}

	_, err = p.readHeaders(ctx, store) // A span may end earlier now.
	return err
}

// LaterHistories returns the histories of c that may contain changes after a restore point in the
// history h of r, beginning with h if c is r. The histories that compete with h were written by
// another copy of its cluster.
func (r *Relative) LaterHistories(h *History, c *Relative) []*History {
	if c.Files == nil {
		return nil
	}
	all, contested := c.Files.Histories, r.Files.Contested(h)
	later := slices.Clone(all[max(0, slices.Index(all, h)):])
	return slices.DeleteFunc(later, func(o *History) bool { return o != h && slices.Contains(contested, o) })
}

// blocker returns the file that prevents a restore from the history h of r, or nil. manual includes
// the unusable manual backups.
func (l Lineage) blocker(r *Relative, h *History, manual []ManualFile) *backuptypes.Blocker {
	var known time.Time // of the newest file that the restore reads
	read := func(t time.Time) {
		if t.After(known) {
			known = t
		}
	}

	for _, c := range slices.Concat([]*Relative{r}, r.Later) {
		superseded := c != r && c.SupersededBy != nil
		for _, later := range r.LaterHistories(h, c) {
			if f := later.withheldEnd(); f != nil && !superseded {
				return blockedBy(f.String(), f.Problem)
			}
			for _, f := range later.Files {
				if f.Problem == nil {
					read(f.Time)
				}
			}
		}
		for _, f := range manual {
			if f.Problem == nil && f.Header.Cluster == c.ID {
				read(f.Header.Time)
			}
		}
	}

	// Without its header, a newer manual backup may belong to any cluster.
	for _, f := range manual {
		if f.Header.Cluster == 0 && f.Modified.After(known) && blobstore.Withheld(f.Problem) && f.LooksLikeBackup() {
			return blockedBy(f.Name, f.Problem)
		}
	}
	return l.unknownSuccessor(r, h)
}

// unknownSuccessor returns a withheld full backup of a cluster that may have followed the history h
// of r, or nil. Only the header of a full backup could show that the cluster is unrelated.
func (l Lineage) unknownSuccessor(r *Relative, h *History) *backuptypes.Blocker {
	var last *Relative
	var withheld *File
	for _, c := range l {
		if c == r || c.Files == nil || c.Identified() || c.AbandonedBy != nil {
			continue
		}
		f := c.Files.Newest().Withheld((*File).Full)
		if f != nil && (last == nil || c.Seen.After(last.Seen)) {
			last, withheld = c, f
		}
	}
	full := h.Full()
	if last == nil || len(full) == 0 || !last.Seen.After(full[0].Time) {
		return nil
	}

	// That cluster does not follow a state that is newer than its last sign of life.
	b := blockedBy(withheld.String(), withheld.Problem)
	if i := slices.IndexFunc(h.Files, func(f *File) bool { return f.Time.After(last.Seen) }); i >= 0 {
		b.Before = h.Files[i].Time
	}
	return b
}

func blockedBy(name string, problem error) *backuptypes.Blocker {
	return &backuptypes.Blocker{File: name, Reason: Reason(problem)}
}

// withheldEnd returns a withheld file whose changes no usable file of h contains, or nil. The newest
// usable full backup contains all earlier changes, so only the files after it count.
func (h *History) withheldEnd() *File {
	var start uint64
	if full := h.Full(); len(full) > 0 {
		start = full[len(full)-1].Index
	}

	at := start
	var withheld *File // the first since the entry at
	gap := false       // entries before at are missing
	for _, f := range h.Files {
		switch {
		case f.Index <= start:
		case f.Problem == nil && f.From > at && withheld != nil:
			return withheld
		case f.Problem == nil:
			gap = gap || f.From > at
			at, withheld = f.Index, nil
		case !blobstore.Withheld(f.Problem):
		case f.Full() && gap:
			return f // It would make up for the gap.
		case !f.Full() || f.Index > at:
			withheld = cmp.Or(withheld, f)
		}
	}
	if h.Last().Index > at {
		return withheld
	}
	return nil
}
