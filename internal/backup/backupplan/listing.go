package backupplan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// List describes everything that can be restored from a destination. now is the time just before
// the call.
func List(ctx context.Context, store blobstore.Store, destination string, now time.Time) (*backuptypes.Listing, error) {
	p, err := Read(ctx, store, "")
	if err != nil {
		return nil, err
	}
	if err := p.OpenIncremental(ctx, store); err != nil {
		return nil, err
	}
	return p.List(ctx, store, destination, now)
}

// List is like the function List, for a plan of the whole destination that the caller has read.
func (p *Plan) List(ctx context.Context, store blobstore.Store, destination string, now time.Time) (*backuptypes.Listing, error) {
	manual, unusable, err := p.Manual(ctx, store)
	if err != nil {
		return nil, err
	}

	allManual := JoinManual(manual, unusable)
	withManual := Relate(p, allManual) // A restore also follows clusters that have only manual backups.
	l := &backuptypes.Listing{
		Destination: destination, Checked: now.UTC(), Unopened: p.Unopened,
		Clusters: []backuptypes.ListedCluster{}, Unusable: []backuptypes.UnusableFile{},
	}
	for _, c := range Relate(p, nil) {
		listed := backuptypes.ListedCluster{ID: fmt.Sprintf("%016x", c.ID)}
		if by := c.ReplacedBy(); by != nil {
			listed.SupersededBy = fmt.Sprintf("%016x", by.ID)
		}
		for _, later := range withManual.Of(c.ID).Later {
			if later.SupersededBy == nil {
				listed.Later = append(listed.Later, fmt.Sprintf("%016x", later.ID))
			}
		}
		for _, h := range c.Files.Histories {
			history := listHistory(l, h)
			history.Competing = c.Competes(h)
			history.BlockedBy = withManual.blocker(withManual.Of(c.ID), h, allManual)
			listed.Histories = append(listed.Histories, history)
		}
		l.Clusters = append(l.Clusters, listed)
	}

	l.Manual = []backuptypes.ListedFile{}
	for _, f := range manual {
		l.Manual = append(l.Manual, listed(f.Name, f.Bytes, &f.Header))
	}
	for _, f := range unusable {
		l.Unusable = append(l.Unusable, backuptypes.UnusableFile{File: f.Name, Reason: Reason(f.Problem)})
	}
	return l, nil
}

func listHistory(l *backuptypes.Listing, h *History) backuptypes.ListedHistory {
	out := backuptypes.ListedHistory{ID: h.ID, Hosts: h.Hosts(), Files: len(h.Files), Ranges: []backuptypes.Range{}, Gaps: append([]backuptypes.Gap{}, h.Gaps()...)}
	for _, s := range h.Spans() {
		out.Ranges = append(out.Ranges, s.Ranges()...)
	}
	for _, f := range h.Files {
		out.Bytes += f.Size
		if f.Problem != nil {
			l.Unusable = append(l.Unusable, backuptypes.UnusableFile{File: f.String(), Reason: Reason(f.Problem)})
		}
	}
	return out
}

// Ranges splits a span wherever the recovery code or the recipients changed. The entries between
// two ranges, usually a few seconds' worth, can be restored only with the keys of both ranges.
func (s Span) Ranges() (ranges []backuptypes.Range) {
	chain := s.Chain
	for full := s.Full; len(full) > 0; {
		first := full[0]
		r := backuptypes.Range{From: first.Time, FromIndex: first.Index, UntilIndex: first.Index, Code: first.Header.Code, Recipients: first.Header.Recipients}
		for len(chain) > 0 && chain[0].Index <= first.Index {
			chain = chain[1:]
		}
		same := slices.IndexFunc(full, func(f *File) bool { return f.Keys != first.Keys || f.Header.Code != r.Code })
		if same < 0 {
			same = len(full)
		}
		n := 0
		for n < len(chain) && chain[n].Keys == first.Keys && (same == len(full) || chain[n].Index <= full[same].Index) {
			r.UntilIndex = chain[n].Index
			n++
		}
		taken := 0
		for ; taken < same && full[taken].Index <= r.UntilIndex; taken++ {
			r.Full = append(r.Full, listed(full[taken].String(), full[taken].Size, full[taken].Header))
			if full[taken].Time.Before(r.From) { // the clock was turned back
				r.From = full[taken].Time
			}
		}
		if r.Incremental, r.Until = n, endTime(r.UntilIndex, full[:taken], chain[:n]); r.Until.Before(r.From) {
			r.Until = r.From
		}
		ranges, full, chain = append(ranges, r), full[taken:], chain[n:]
	}
	return ranges
}

func listed(name string, size int64, i *backupfile.Info) backuptypes.ListedFile {
	return backuptypes.ListedFile{
		File: name, Cluster: fmt.Sprintf("%016x", i.Cluster), Time: i.Time, Index: i.Index, Revision: i.Revision, Bytes: size,
		Code: i.Code, Recipients: i.Recipients, SizeChecked: i.ChecksSize(),
	}
}

// ManualFile is a file that no schedule wrote, and that may be a manual backup.
type ManualFile struct {
	blobstore.Object
	Header  backupfile.Info // zero if it cannot be read
	Problem error
}

// LooksLikeBackup reports whether the name or the first bytes of an unusable file are those of a
// backup. Any other file may be unrelated, so it must not prevent a restore or a bootstrap.
func (f ManualFile) LooksLikeBackup() bool {
	return strings.HasSuffix(f.Name, ".backup") || f.Bytes > 0 && errors.Is(f.Problem, backupfile.ErrCorrupt)
}

// JoinManual returns both results of Plan.Manual as one list, oldest first.
func JoinManual(manual, unusable []ManualFile) []ManualFile {
	all := slices.Concat(manual, unusable)
	slices.SortStableFunc(all, func(a, b ManualFile) int { return a.Header.Time.Compare(b.Header.Time) })
	return all
}

// Manual reads the headers of the files that were not written by a schedule, and returns the full
// backups among them, oldest first.
func (p *Plan) Manual(ctx context.Context, store blobstore.Store) (manual, unusable []ManualFile, err error) {
	results := make([]*ManualFile, len(p.Others))
	for i, o := range p.Others {
		results[i] = &ManualFile{Object: o}
	}
	err = parallel(results, func(r *ManualFile) error {
		if r.Header, r.Problem = ReadHeader(ctx, store, r.Name); r.Problem != nil && Unavailable(ctx, r.Problem) {
			return fmt.Errorf("%q: %w", r.Name, r.Problem)
		}
		if r.Problem == nil {
			r.Problem = r.Header.CheckSize(r.Bytes)
		}
		return context.Cause(ctx)
	})
	if err != nil {
		return nil, nil, err
	}
	for _, r := range results {
		switch {
		case r.Problem == nil && r.Header.Kind == backupfile.KindState:
			manual = append(manual, *r)
		case r.Problem == nil:
		case r.LooksLikeBackup() || r.Bytes > 0 && blobstore.Withheld(r.Problem):
			unusable = append(unusable, *r)
		}
	}
	slices.SortStableFunc(manual, func(a, b ManualFile) int { return a.Header.Time.Compare(b.Header.Time) })
	return manual, unusable, nil
}
