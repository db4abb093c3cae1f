package backupplan

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
)

// Listing is the view of a plan that `holdfast backup list` prints.
type Listing struct {
	Destination string          `json:"destination"`
	Checked     time.Time       `json:"checked"`           // when the destination was listed
	Current     string          `json:"current,omitempty"` // ID of the cluster that served the request, if any
	Clusters    []ListedCluster `json:"clusters"`          // oldest first
	Manual      []ListedFile    `json:"manual"`            // manual backups
	Unusable    []UnusableFile  `json:"unusable"`
}

// ListedCluster is the listing of a Cluster.
type ListedCluster struct {
	ID        string          `json:"id"`
	Histories []ListedHistory `json:"histories"` // oldest first
}

// ListedHistory is the listing of a History.
type ListedHistory struct {
	ID     backupfile.History `json:"id"`
	Files  int                `json:"files"`
	Bytes  int64              `json:"bytes"`
	Ranges []Range            `json:"ranges"`
	Gaps   []Gap              `json:"gaps"`
}

// Range is a part of a Span that can be restored with a single key.
type Range struct {
	From        time.Time    `json:"from"`
	Until       time.Time    `json:"until"`
	FromIndex   uint64       `json:"fromIndex"`
	UntilIndex  uint64       `json:"untilIndex"`
	Code        string       `json:"code,omitempty"` // the ID of the recovery code
	Recipients  []string     `json:"recipients,omitempty"`
	Full        []ListedFile `json:"fullBackups"`
	Incremental int          `json:"incrementalBackups"`
}

// ListedFile describes a full backup.
type ListedFile struct {
	File       string    `json:"file"`
	Cluster    string    `json:"cluster"`
	Time       time.Time `json:"time"`
	Index      uint64    `json:"index"`
	Revision   int64     `json:"revision"`
	Bytes      int64     `json:"bytes"`
	Code       string    `json:"code,omitempty"`
	Recipients []string  `json:"recipients,omitempty"`
	// SizeChecked is false if only a verification can tell whether the file is complete.
	SizeChecked bool `json:"sizeChecked"`
}

// UnusableFile is a backup file that cannot be read.
type UnusableFile struct {
	File   string `json:"file"`
	Reason string `json:"reason"`
}

// List describes everything that can be restored from a destination. now is the time just before
// the call. For written, see Read.
func List(ctx context.Context, store blobstore.Store, destination string, now time.Time, written ...blobstore.Object) (*Listing, error) {
	p, err := Read(ctx, store, "", written...)
	if err != nil {
		return nil, err
	}
	l := &Listing{Destination: destination, Checked: now.UTC(), Clusters: []ListedCluster{}, Unusable: []UnusableFile{}}
	for _, c := range p.Clusters {
		listed := ListedCluster{ID: fmt.Sprintf("%016x", c.ID)}
		for _, h := range c.Histories {
			listed.Histories = append(listed.Histories, l.history(h))
		}
		l.Clusters = append(l.Clusters, listed)
	}
	var unusable []UnusableFile
	l.Manual, unusable, err = p.Manual(ctx, store)
	l.Unusable = append(l.Unusable, unusable...)
	return l, err
}

func (l *Listing) history(h *History) ListedHistory {
	out := ListedHistory{ID: h.ID, Files: len(h.Files), Ranges: []Range{}, Gaps: append([]Gap{}, h.Gaps()...)}
	for _, s := range h.Spans() {
		out.Ranges = append(out.Ranges, s.Ranges()...)
	}
	for _, f := range h.Files {
		out.Bytes += f.Size
		if f.Problem != nil {
			l.Unusable = append(l.Unusable, UnusableFile{f.String(), Reason(f.Problem)})
		}
	}
	return out
}

// Ranges splits a span wherever the recovery code or the recipients changed. The entries between
// two ranges, usually a few seconds' worth, can be restored only with the keys of both ranges.
func (s Span) Ranges() (ranges []Range) {
	chain := s.Chain
	for full := s.Full; len(full) > 0; {
		first := full[0]
		r := Range{From: first.Time, FromIndex: first.Index, UntilIndex: first.Index, Code: first.Header.Code, Recipients: first.Header.Recipients}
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
		r.Incremental, r.Until = n, endTime(r.UntilIndex, full[:taken], chain[:n])
		ranges, full, chain = append(ranges, r), full[taken:], chain[n:]
	}
	return ranges
}

func listed(name string, size int64, i *backupfile.Info) ListedFile {
	return ListedFile{
		File: name, Cluster: fmt.Sprintf("%016x", i.Cluster), Time: i.Time, Index: i.Index, Revision: i.Revision, Bytes: size,
		Code: i.Code, Recipients: i.Recipients, SizeChecked: i.ChecksSize(),
	}
}

// Manual reads the headers of the files that were not written by a schedule, and returns the full
// backups among them, oldest first.
func (p *Plan) Manual(ctx context.Context, store blobstore.Store) (manual []ListedFile, unusable []UnusableFile, err error) {
	type result struct {
		blobstore.Object
		info backupfile.Info
		err  error
	}
	results := make([]*result, len(p.Others))
	for i, o := range p.Others {
		results[i] = &result{Object: o}
	}
	err = parallel(results, func(r *result) error {
		if r.info, r.err = ReadHeader(ctx, store, r.Name); r.err != nil && Unavailable(ctx, r.err) {
			return fmt.Errorf("%q: %w", r.Name, r.err)
		}
		if r.err == nil {
			r.err = r.info.CheckSize(r.Bytes)
		}
		return context.Cause(ctx)
	})
	if err != nil {
		return nil, nil, err
	}
	manual = []ListedFile{}
	for _, r := range results {
		switch {
		case r.err == nil && r.info.Kind == backupfile.KindState:
			manual = append(manual, listed(r.Name, r.Bytes, &r.info))
		case r.err == nil:
		case strings.HasSuffix(r.Name, ".backup") || r.Bytes > 0 && errors.Is(r.err, backupfile.ErrCorrupt):
			unusable = append(unusable, UnusableFile{r.Name, Reason(r.err)})
		}
	}
	slices.SortStableFunc(manual, func(a, b ListedFile) int { return a.Time.Compare(b.Time) })
	return manual, unusable, nil
}
