package restore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
)

// Options specifies what to restore.
type Options struct {
	From  string // a file, a directory, s3://BUCKET/PREFIX, or - for Stdin
	Stdin io.Reader
	Store blobstore.Store // the destination From, if it is open already
	Keys  backupfile.Keys

	Cluster     uint64               // 0 selects the cluster in use
	History     *backuptypes.History // nil selects the history that contains the target
	Time        time.Time            // target time; zero selects the newest state
	Revision    int64                // target etcd revision; 0 if unset
	MinRevision int64                // fail if the restored revision is lower than this
	Rehearsal   bool                 // see backupplan.Target
	// StopAtGap allows restoring the newest state before a gap, even though later files exist.
	StopAtGap bool
	// Otherwise, if set, replaces the advice of `holdfast restore` for a target that the backups do not
	// reach.
	Otherwise string

	Getenv func(string) string
	Now    func() time.Time // defaults to time.Now
	// The following callbacks are optional. They are never called concurrently.
	Progress func(bytes int64)     // called with the number of bytes just read
	Files    func(done, total int) // called after each incremental backup is read
	Note     func(text string)     // called with messages for the operator
}

func (o *Options) target() backupplan.Target {
	return backupplan.Target{Cluster: o.Cluster, History: o.History, Time: o.Time, Revision: o.Revision, Rehearsal: o.Rehearsal}
}

// Source is the result of Find: either the files of a schedule or a single file.
type Source struct {
	o     Options
	store blobstore.Store

	manual  []backupplan.ManualFile // oldest first; some may be unusable
	lineage backupplan.Lineage
	cluster *backupplan.Relative
	history *backupplan.History // nil when restoring a single file

	single io.ReadCloser // set when restoring a single file
}

// ErrNothing means that no backup covers the requested point in time.
var ErrNothing = backupplan.ErrNothing

// Find locates the files needed to restore the point in time that o specifies.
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
	store, err := o.Store, error(nil)
	if store == nil {
		if store, err = blobstore.At(o.From, o.Getenv); err != nil {
			return nil, err
		}
	}
	plan, err := backupplan.Read(ctx, blobstore.Persistent(store), "")
	if err != nil {
		return nil, err
	}
	if len(plan.Clusters) == 0 {
		if blobstore.IsURL(o.From) && len(plan.Others) == 0 { // the URL may refer to a single file
			return single(ctx, o)
		}
		return nil, ErrNothing.WithHint("%s contains no scheduled backups. To restore a manual backup created by `holdfast backup create`, specify the file; to list manual backups, run `holdfast backup list FROM`", o.From)
	}
	usable, unusable, err := plan.Manual(ctx, store)
	if err != nil {
		return nil, err
	}
	s := &Source{o: o, store: store, manual: backupplan.JoinManual(usable, unusable)}
	s.lineage = backupplan.Relate(plan, s.manual)
	if s.cluster, s.history, err = s.lineage.Select(o.target(), o.Now()); err != nil {
		return nil, err
	}
	if o.Cluster == 0 && o.History == nil && len(plan.Clusters) > 1 {
		o.Note(fmt.Sprintf("using cluster %016x, one of %d clusters at the destination; pass --cluster to select another", s.cluster.ID, len(plan.Clusters)))
	}
	s.noteNewer()
	return s, s.checkPlan()
}

func (o *Options) checkSingle() error {
	if !o.target().Latest() || o.History != nil {
		return fault.New(fault.Invalid, "a single backup file contains only one point in time").WithHint("for point-in-time recovery, specify the directory or S3 prefix of a backup schedule")
	}
	return nil
}

// single opens the single file that the user specified.
func single(ctx context.Context, o Options) (*Source, error) {
	place, name := blobstore.Split(o.From)
	store, err := blobstore.At(place, o.Getenv)
	if err != nil {
		return nil, ErrNothing.WithHint("%s has no backups", o.From)
	}
	f, err := blobstore.Persistent(store).Open(ctx, name)
	if errors.Is(err, blobstore.ErrNotFound) {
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

// History returns the ID of the selected history, or nil for a single file.
func (s *Source) History() *backuptypes.History {
	if s.history == nil {
		return nil
	}
	return &s.history.ID
}

// ReplacedBy returns the cluster that is in use instead of the selected cluster, or 0.
func (s *Source) ReplacedBy() uint64 {
	if s.cluster == nil || s.cluster.ReplacedBy() == nil {
		return 0
	}
	return s.cluster.ReplacedBy().ID
}

// UseKeys replaces Options.Keys, which Find does not need.
func (s *Source) UseKeys(keys backupfile.Keys) { s.o.Keys = keys }

// Mode returns the command that created the cluster. The result is not authenticated, but Load
// fails if it was tampered with.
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
	s.single = rewoundFile{io.MultiReader(&head, s.single), s.single}
	return info.Mode, err
}

// rewoundFile is a file whose already consumed beginning is replayed from a buffer.
type rewoundFile struct {
	io.Reader
	io.Closer
}
