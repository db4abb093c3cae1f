// Package backupplan computes what can be restored from the files at a backup destination.
//
// No other package makes this decision: restore, verification, listing, the schedule status and
// retention all start from a Plan. A plan is built from names, sizes and headers and needs no key.
// It can therefore show that a chain of files is unbroken, but not that their content is intact. A
// caller that finds a corrupt file sets its Problem field, and the plan then avoids that file.
//
// Package restore reads the content of the files, and package backup writes them.
package backupplan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Plan describes the files at a destination.
type Plan struct {
	Clusters []*Cluster         // sorted by the time of their newest file, oldest first
	Notes    []backupfile.Note  // sorted by name
	Others   []blobstore.Object // files not written by a schedule
	Unopened time.Time          // of the newest file that OpenIncremental has left out, or zero
}

// Cluster is the set of files that one cluster has written.
type Cluster struct {
	ID        uint64
	Histories []*History // oldest first; never empty

	contests []contest
}

// File is a scheduled backup file.
type File struct {
	backupfile.Name
	Size int64
	// Header is set for full backups and for the last file of each span, unless there is a Problem.
	// It is not authenticated.
	Header *backupfile.Info
	// Problem is the reason why the file cannot be used, or nil if no problem is known.
	Problem error

	cold bool // see blobstore.Object.Cold
}

// Archived reports whether f cannot be read because of its storage class.
func (f *File) Archived() bool { return errors.Is(f.Problem, blobstore.ErrArchived) }

// Full reports whether f is a full backup.
func (f *File) Full() bool { return f.Kind == backupfile.KindState }

// Matches returns an error unless the header i is consistent with the file's name.
func (f *File) Matches(i backupfile.Info) error {
	if i.Kind != f.Kind || i.Cluster != f.Cluster || i.Index != f.Index || i.From != f.From || i.History != f.History || !i.Time.Equal(f.Time) {
		return backupfile.ErrCorrupt.WithHint("the header does not match the file name")
	}
	return nil
}

// Read lists a destination and reads the headers that the plan needs. If after is empty, all files
// are selected; if it is a backupfile.NamePrefix, the files of that cluster from that index on are
// selected. The name of a full backup does not include its size, so a caller that knows the
// expected size can pass it in written.
func Read(ctx context.Context, store blobstore.Store, after string, written ...blobstore.Object) (*Plan, error) {
	p, err := ReadNames(ctx, store, after, written...)
	if err != nil {
		return nil, err
	}
	read, err := p.readHeaders(ctx, store)
	if err != nil {
		return nil, err
	}
	return p, inaccessible(read)
}

// readHeaders reads the headers that the plan lacks, and returns the files that it has tried.
func (p *Plan) readHeaders(ctx context.Context, store blobstore.Store) (read []*File, err error) {
	// If the last file of a span turns out to be unusable, the span ends earlier. Each round looks
	// twice as far back.
	for depth := 1; ; depth *= 2 {
		files := p.withoutHeader(depth)
		if len(files) == 0 {
			return read, nil
		}
		if err := parallel(files, func(f *File) error { return f.readHeader(ctx, store) }); err != nil {
			return nil, err
		}
		read = append(read, files...)
	}
}

// ReadNames is like Read, but reads no headers.
func ReadNames(ctx context.Context, store blobstore.Store, after string, written ...blobstore.Object) (*Plan, error) {
	cluster, _, _ := strings.Cut(after, "-")
	list, err := blobstore.ListAfter(ctx, store, cluster, after)
	if err != nil {
		return nil, err
	}
	return New(list, written...), nil
}

// inaccessible returns an error if none of the files could be opened. A failure to open every file
// indicates a problem with the destination or the credentials.
func inaccessible(files []*File) error {
	if len(files) == 0 || slices.ContainsFunc(files, func(f *File) bool { return f.Problem == nil || f.Archived() || corruptOrGone(f.Problem) }) {
		return nil
	}
	return fmt.Errorf("%s: %w", files[0], files[0].Problem)
}

// New returns the plan for a listing without reading any headers. For written, see Read.
func New(list []blobstore.Object, written ...blobstore.Object) *Plan {
	p := &Plan{}
	clusters := map[uint64]map[backuptypes.History]*History{}
	for _, o := range list {
		n, ok := backupfile.ParseName(o.Name)
		if !ok {
			if note, ok := backupfile.ParseNote(o.Name); ok {
				p.Notes = append(p.Notes, note)
			} else {
				p.Others = append(p.Others, o)
			}
			continue
		}
		if clusters[n.Cluster] == nil {
			clusters[n.Cluster] = map[backuptypes.History]*History{}
		}
		h := clusters[n.Cluster][n.History]
		if h == nil {
			h = &History{ID: n.History}
			clusters[n.Cluster][n.History] = h
		}
		want := n.Bytes
		if i := slices.IndexFunc(written, func(w blobstore.Object) bool { return w.Name == o.Name }); i >= 0 {
			want = uint64(written[i].Bytes)
		}
		h.Files = append(h.Files, &File{Name: n, Size: o.Bytes, Problem: sizeProblem(o.Bytes, want), cold: o.Cold})
	}
	for _, id := range slices.Sorted(maps.Keys(clusters)) {
		p.Clusters = append(p.Clusters, newCluster(id, slices.Collect(maps.Values(clusters[id]))))
	}
	slices.SortStableFunc(p.Clusters, func(a, b *Cluster) int { return a.Newest().Last().Time.Compare(b.Newest().Last().Time) })
	p.findContests()
	return p
}

// sizeProblem checks the size of a file. want is 0 if it is unknown.
func sizeProblem(size int64, want uint64) error {
	switch {
	case size == 0:
		return backupfile.ErrCorrupt.WithHint("the file is empty")
	case want != 0 && uint64(size) != want:
		return backupfile.ErrCorrupt.WithHint("the file has %d bytes instead of %d", size, want)
	}
	return nil
}

func newCluster(id uint64, histories []*History) *Cluster {
	for _, h := range histories {
		h.sort()
	}
	slices.SortFunc(histories, func(a, b *History) int { return cmp.Compare(a.ID, b.ID) })
	// Older releases do not support histories. If the last leader ran an older release, after a
	// downgrade or during an upgrade, the files written by that leader are the newest.
	if old, last := histories[0], histories[len(histories)-1]; old.ID == 0 && old.Last().Index > last.Last().Index && old.Until().After(last.Until()) {
		histories = append(histories[1:], old)
	}
	return &Cluster{ID: id, Histories: histories}
}

// Cluster returns the files of a cluster, or nil if there are none.
func (p *Plan) Cluster(id uint64) *Cluster {
	if i := slices.IndexFunc(p.Clusters, func(c *Cluster) bool { return c.ID == id }); i >= 0 {
		return p.Clusters[i]
	}
	return nil
}

// Newest returns the most recently started history.
func (c *Cluster) Newest() *History { return c.Histories[len(c.Histories)-1] }

// History returns a history by its ID, or nil if there is none. c may be nil.
func (c *Cluster) History(id backuptypes.History) *History {
	if c == nil {
		return nil
	}
	if i := slices.IndexFunc(c.Histories, func(h *History) bool { return h.ID == id }); i >= 0 {
		return c.Histories[i]
	}
	return nil
}

// withoutHeader returns the files whose headers are needed but have not been read: the full
// backups, the last file of each unconfirmed span, and up to depth-1 preceding files. The preceding
// files need not be in the span's chain, because any preceding file could replace an unusable last
// file. Of the span's incremental backups in an archive storage class, the first and the last are
// read to find out whether they are readable.
func (p *Plan) withoutHeader(depth int) (files []*File) {
	for _, c := range p.Clusters {
		for _, h := range c.Histories {
			rest := h.Files
			for _, s := range h.Spans() {
				n := 0
				for n < len(rest) && rest[n].Index <= s.End.Index {
					n++
				}
				files = append(files, s.Full...)
				if !s.End.Full() && s.End.Header == nil {
					before := slices.DeleteFunc(slices.Clone(rest[:n]), func(f *File) bool { return f.Full() || f.Problem != nil || f == s.End })
					files = append(append(files, s.End), before[max(0, len(before)-depth+1):]...)
				}
				if cold := slices.DeleteFunc(slices.Clone(s.Chain), func(f *File) bool { return !f.cold }); len(cold) > 0 {
					files = append(files, cold[0], cold[len(cold)-1])
				}
				rest = rest[n:]
			}
		}
	}
	seen := map[*File]bool{}
	return slices.DeleteFunc(files, func(f *File) bool {
		twice := seen[f]
		seen[f] = true
		return twice || f.Header != nil
	})
}

// readHeader sets Header or Problem, unless the destination is unavailable.
func (f *File) readHeader(ctx context.Context, store blobstore.Store) error {
	info, err := ReadHeader(ctx, store, f.String())
	if err == nil {
		err = cmp.Or(f.Matches(info), info.CheckSize(f.Size))
	}
	switch {
	case err == nil:
		f.Header = &info
	case Unavailable(ctx, err):
		return fmt.Errorf("%s: %w", f, err)
	default:
		f.Problem = err
	}
	return nil
}

// Unavailable reports whether a read error is unrelated to the file itself, because the destination
// did not respond or ctx is done.
func Unavailable(ctx context.Context, err error) bool {
	return ctx.Err() != nil || fault.From(err).Kind == fault.Unavailable || errors.As(err, new(*url.Error))
}

func corruptOrGone(err error) bool {
	return errors.Is(err, backupfile.ErrCorrupt) || errors.Is(err, backupfile.ErrNoBackup) || errors.Is(err, blobstore.ErrNotFound)
}

// headerBytes is enough for the header of a file with a recovery code, which takes over 5 KB, and a
// few recipients. A longer header costs a second request.
const headerBytes = 8 << 10

// ReadHeader reads the header of a backup file. The result is not authenticated.
func ReadHeader(ctx context.Context, store blobstore.Store, name string) (backupfile.Info, error) {
	r, err := blobstore.OpenHead(ctx, store, name, headerBytes)
	if err != nil {
		return backupfile.Info{}, err
	}
	defer r.Close() // read-only, so the error is irrelevant
	return backupfile.ReadInfo(r)
}

// Reason formats an error and its hint on one line.
func Reason(err error) string {
	if hint := fault.From(err).Hint; hint != "" {
		return err.Error() + ": " + hint
	}
	return err.Error()
}

// maxConcurrentRequests is the maximum number of concurrent requests to a destination.
const maxConcurrentRequests = 16

// parallel calls do concurrently for each item. It starts no new calls after the first error.
func parallel[T any](items []T, do func(T) error) error {
	var (
		mu      sync.Mutex
		first   error
		workers sync.WaitGroup
	)
	next := func(err error) (item T, ok bool) {
		mu.Lock()
		defer mu.Unlock()
		if first = cmp.Or(first, err); first != nil || len(items) == 0 {
			return item, false
		}
		item, items = items[0], items[1:]
		return item, true
	}
	for range min(maxConcurrentRequests, len(items)) {
		workers.Go(func() {
			for item, ok := next(nil); ok; {
				item, ok = next(do(item))
			}
		})
	}
	workers.Wait()
	return first
}
