package restore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Loaded is what a state was made of.
type Loaded struct {
	Info     backupfile.Info // of the whole state that it began with
	Secrets  backupfile.Secrets
	Revision int64     // of the etcd space
	Time     time.Time // of the newest entry
	Known    time.Time // how far the later files reach
	// Later is the forward-only state of the files after that moment; Unreadable is what they lack.
	Later      *Later
	Unreadable []Interval
	// Encryption is the encryption configuration in force, a state.EncryptionRow; nil: none is.
	Encryption []byte
	Decrypt    func(sealed []byte) ([]byte, error) // opens what was encrypted for the holder of the recovery code
	// RevisionUnknown means that Revision is only a lower bound. Only Verify can leave it unknown.
	RevisionUnknown bool
	// Files is the number of files that lead to the state. Skipped are the errors of files that were
	// tried and could not be used.
	Files   int
	Skipped []error

	keys *seal.Boxes // over Secrets.Cluster, once Keys was called
}

// Keys opens replicated secrets of the cluster, also those that come with later calls of Learn; nil where it has none.
func (l *Loaded) Keys() (*seal.Boxes, error) {
	if len(l.Secrets.Cluster) == 0 || l.keys != nil {
		return l.keys, nil
	}
	var err error
	l.keys, err = seal.NewBoxes(l.Secrets.Cluster)
	return l.keys, err
}

// Learn takes the secrets that came with a part of the log: the cluster secret may have been replaced since the state was taken. It reports
// whether they are others.
func (l *Loaded) Learn(s backupfile.Secrets) (changed bool, err error) {
	if len(s.Cluster) == 0 || bytes.Equal(s.Cluster, l.Secrets.Cluster) { // earlier releases send none with the log
		return false, nil
	}
	sent, err := seal.NewBoxes(s.Cluster)
	if err != nil {
		return false, err
	}
	keys, err := l.Keys()
	if err != nil || keys == nil {
		return false, err
	}
	if _, err := keys.Add(s.Cluster); err != nil {
		return false, err
	}
	keys.Use(sent.Seals())
	l.Secrets.Cluster = keys.Keys()
	return true, nil
}

// Options are those for a machine over the state.
func (l *Loaded) Options() (o state.Options, err error) {
	keys, err := l.Keys()
	if keys != nil {
		o.Unseal = keys.Open
	}
	return o, err
}

// learnIf is Learn for secrets that are not authenticated before read has returned. read needs them.
func (l *Loaded) learnIf(s backupfile.Secrets, read func() error) error {
	secrets, keys := l.Secrets, l.keys
	l.keys = nil // Learn changes a copy
	_, err := l.Learn(s)
	if err == nil {
		err = read()
	}
	if err != nil {
		l.Secrets, l.keys = secrets, keys
	}
	return err
}

// Moment is the time of the newest thing in the state.
func (l *Loaded) Moment() time.Time {
	if l.Time.IsZero() {
		return l.Info.Time
	}
	return l.Time
}

// Load makes the state in e, which is empty.
func (s *Source) Load(ctx context.Context, e *storage.Engine) (*Loaded, error) {
	l, err := s.loadBase(ctx, func(r io.Reader) (state.SnapshotInfo, error) {
		if err := clearEngine(e); err != nil { // a corrupt full backup may have been tried
			return state.SnapshotInfo{}, err
		}
		return state.ReadSnapshot(r, e)
	})
	if err != nil {
		return nil, err
	}
	o, err := l.Options()
	if err != nil {
		return nil, err
	}
	m, err := state.Open(e, o)
	if err != nil {
		return nil, err
	}
	l.Later = newLater(e, l)
	p := newPlayer(&s.o, l, m)
	if err = s.replay(ctx, p); err == nil {
		l.Encryption, err = m.EncryptionInForce()
	}
	if err == nil && s.history != nil {
		err = s.readLater(ctx, l, p.at.Index)
	}
	if err = errors.Join(err, l.Later.finish(), m.Close()); err != nil {
		return nil, err
	}
	return l, nil
}

// Verify reads and checks the files that Load would use for the state, and stores nothing.
func (s *Source) Verify(ctx context.Context) (*Loaded, error) {
	l, err := s.loadBase(ctx, state.CheckSnapshot)
	if err != nil {
		return nil, err
	}
	if err := s.replay(ctx, newPlayer(&s.o, l, nil)); err != nil {
		return nil, err
	}
	return l, nil
}

func clearEngine(e *storage.Engine) error {
	it, err := e.NewIter(storage.Span{})
	if err != nil {
		return err
	}
	used := it.First()
	if err := it.Close(); err != nil || !used {
		return err
	}
	b := e.NewBatch()
	defer b.Close()
	b.DeleteRange(storage.Span{Start: []byte{0}})
	return e.Apply(b)
}

// loadBase passes the full backup that the target starts from to read. If that file is unusable, it
// tries the one before.
func (s *Source) loadBase(ctx context.Context, read func(io.Reader) (state.SnapshotInfo, error)) (l *Loaded, err error) {
	load := func(r *backupfile.Reader) error {
		if r.Info.Level > state.MaxLevel {
			return errNewerRelease.WithHint("release %q wrote it at feature level %d: use that release or a later one", r.Info.Release, r.Info.Level)
		}
		if s.o.Cluster != 0 && s.o.Cluster != r.Info.Cluster {
			return ErrNothing.WithHint("the file is a backup of cluster %016x", r.Info.Cluster)
		}
		info, err := read(r)
		if err == nil && (info.Cluster != r.Info.Cluster || info.Index != r.Info.Index) {
			err = backupfile.ErrDamaged.WithHint("its header does not match its content")
		}
		l = &Loaded{Info: r.Info, Secrets: r.Secrets, Revision: r.Info.Revision, Known: r.Info.Time, Decrypt: r.Decrypt, Files: 1}
		return err
	}
	if s.history == nil {
		fileErr, err := s.readFull(ctx, s.single, s.o.Keys, load)
		return l, cmp.Or(fileErr, err)
	}
	var skipped []error
	for {
		base := s.history.Base(s.o.target())
		if base == nil {
			return nil, s.noBase()
		}
		if err := s.readScheduled(ctx, base, s.o.Keys, load); err != nil {
			return nil, err
		}
		if base.Problem == nil {
			for _, err := range skipped {
				s.o.Note("using an earlier full backup instead of " + backupplan.Reason(err))
			}
			l.Skipped = skipped
			return l, nil
		}
		skipped = append(skipped, fileError(base, ""))
	}
}

var errNewerRelease = fault.New(fault.Unsupported, "the backup was written by a newer release")

// replay plays the incremental backups up to the target, and fails if they do not reach it.
func (s *Source) replay(ctx context.Context, p *player) error {
	for again := s.history != nil; again; {
		again = false
		for f, in := range s.increments(ctx, s.history.Chain(p.at.Index), s.o.Keys) {
			if in.err == nil {
				in.err = p.continues(in)
			}
			if in.err != nil {
				if err := blame(ctx, f, in.err); err != nil {
					return err
				}
				again = true // another leader may have copied the same entries
				break
			}
			if err := p.playFile(in); err != nil {
				return fmt.Errorf("%s: %w", f, err)
			}
			if p.past {
				break
			}
		}
	}
	return s.checkReached(p)
}
