package restore

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Options say what is to be restored.
type Options struct {
	From  string // a file, a directory, s3://BUCKET/PREFIX, or - for Stdin
	Stdin io.Reader
	Keys  backupfile.Keys

	Cluster  uint64              // 0: the only cluster at the destination
	History  *backupfile.History // nil: the history that contains the point in time
	Time     time.Time           // the point in time; zero: the newest state
	Revision int64               // the point in time as a revision of the etcd space; 0: none
	Least    int64               // refuse what ends before this revision
	// StopAtGap accepts the newest state before a gap, although later files exist.
	StopAtGap bool

	Getenv func(string) string
	Now    func() time.Time // nil: time.Now
	// The following functions may be nil. They are called from one goroutine at a time.
	Progress func(bytes int64)     // is told how much has been read
	Files    func(done, total int) // is told how many incremental backups have been read
	Note     func(text string)     // is told what the operator should know about the files
}

func (o *Options) target() backupplan.Target {
	return backupplan.Target{Cluster: o.Cluster, History: o.History, Time: o.Time, Revision: o.Revision}
}

// Source is what Find has found: either the files of a schedule, or a single file.
type Source struct {
	o     Options
	store blobstore.Store

	plan    *backupplan.Plan
	cluster *backupplan.Cluster
	history *backupplan.History // nil: a single file

	single io.ReadCloser // the single file
}

// ErrNothing means that there is no backup of that point in time.
var ErrNothing = backupplan.ErrNothing

// Find locates the files that lead to the point in time that o asks for.
func Find(ctx context.Context, o Options) (*Source, error) {
	if o.Progress == nil {
		o.Progress = func(int64) {}
	}
	if o.Files == nil {
		o.Files = func(int, int) {}
	}
	if o.Note == nil {
		o.Note = func(string) {}
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.From == "-" {
		return &Source{o: o, single: io.NopCloser(o.Stdin)}, o.checkSingle()
	}
	if !blobstore.IsURL(o.From) {
		info, err := blobstore.Stat(ctx, o.From)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, ErrNothing.WithHint("%s does not exist", o.From)
		}
		if err != nil {
			return nil, err
		}
		if !info.IsDir() {
			return single(ctx, o)
		}
	}
	store, err := blobstore.At(o.From, o.Getenv)
	if err != nil {
		return nil, err
	}
	plan, err := backupplan.Read(ctx, store, "")
	if err != nil {
		return nil, err
	}
	if len(plan.Clusters) == 0 {
		if blobstore.IsURL(o.From) && len(plan.Others) == 0 { // perhaps the URL of one file
			return single(ctx, o)
		}
		return nil, ErrNothing.WithHint("%s has none of a schedule. If `holdfast backup` wrote a file there, name the file; `holdfast backup list FROM` lists them", o.From)
	}
	s := &Source{o: o, store: store, plan: plan}
	if s.cluster, s.history, err = plan.Select(o.target(), o.Now()); err != nil {
		return nil, err
	}
	if err := s.noteNewer(ctx); err != nil {
		return nil, err
	}
	return s, s.checkPlan()
}

func (o *Options) checkSingle() error {
	if !o.target().Latest() || o.History != nil {
		return fault.New(fault.Invalid, "one file holds one moment").WithHint("name the directory or the prefix of a schedule to restore another point in time")
	}
	return nil
}

// single opens one file that the user has named.
func single(ctx context.Context, o Options) (*Source, error) {
	place, name := blobstore.Split(o.From)
	store, err := blobstore.At(place, o.Getenv)
	if err != nil {
		return nil, ErrNothing.WithHint("%s has no backups", o.From)
	}
	f, err := store.Open(ctx, name)
	if errors.Is(err, blobstore.ErrNotThere) {
		return nil, ErrNothing.WithHint("%s has no backups", o.From)
	}
	if err != nil {
		return nil, err
	}
	if err := o.checkSingle(); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &Source{o: o, single: f}, nil
}

// Mode returns which command created the cluster. The result is not authenticated, but Load fails
// if it is wrong.
func (s *Source) Mode(ctx context.Context) (string, error) {
	if s.history != nil {
		base := s.history.Base(s.o.target())
		if base == nil {
			return "", s.noBase()
		}
		return base.Header.Mode, ctx.Err()
	}
	var head bytes.Buffer
	info, err := backupfile.ReadInfo(io.TeeReader(s.single, &head))
	s.single = again{io.MultiReader(&head, s.single), s.single}
	return info.Mode, err
}

// again is a file whose beginning has been read.
type again struct {
	io.Reader
	io.Closer
}
