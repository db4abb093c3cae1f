package restore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Loaded describes a restored state and the files that it was built from.
type Loaded struct {
	Info     backupfile.Info // header of the full backup that the restore started from
	Secrets  backupfile.Secrets
	Revision int64     // etcd revision
	Time     time.Time // time of the newest entry
	Known    time.Time // time of the newest file read, including files after the restore point
	// RevocationsUntil is the time after which revocations and keys may be missing. It is zero if
	// the cluster has failed over and its successor was not read. Only Load sets it.
	RevocationsUntil time.Time
	// Carryover is the forward-only state collected from the files after the restore point. Unreadable
	// lists the periods for which those files could not be read.
	Carryover  *Carryover
	Unreadable []Interval
	Unread     []uint64 // clusters whose backups were not read, but may contain revocations
	// Encryption is the active encryption configuration (a state.EncryptionRow), or nil if there is
	// none.
	Encryption []byte
	Decrypt    func(sealed []byte) ([]byte, error) // decrypts data that was encrypted for the recovery code
	Codes      []seal.Secret                       // the recovery codes that the admin has given
	// RevisionUnknown means that Revision is only a lower bound. Only Verify can leave it unknown.
	RevisionUnknown bool
	// Files is the number of files used to build the state. Skipped holds the errors of files that
	// were tried but could not be used.
	Files   int
	Skipped []error

	keys     *seal.Boxes // built from Secrets.Cluster by the first call to Keys
	coverage []coverage  // the restored cluster first
	lastCode string      // ID of the recovery code that was last added to Decrypt

	lacksSuccessor bool // no file of a probable successor was read
}

// Keys returns the keys that decrypt the cluster's replicated secrets, or nil if the cluster has
// none. Later calls to AddSecrets add to the returned keys.
func (l *Loaded) Keys() (*seal.Boxes, error) {
	if len(l.Secrets.Cluster) == 0 || l.keys != nil {
		return l.keys, nil
	}
	var err error
	l.keys, err = seal.NewBoxes(l.Secrets.Cluster)
	return l.keys, err
}

// AddSecrets adds the secrets of a later backup file, because the cluster secret may have been
// rotated since the full backup. It reports whether the secrets changed.
func (l *Loaded) AddSecrets(s backupfile.Secrets) (changed bool, err error) {
	if len(s.Cluster) == 0 || bytes.Equal(s.Cluster, l.Secrets.Cluster) { // older releases omit secrets from incremental backups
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
	keys.Use(sent.ActiveName())
	l.Secrets.Cluster = keys.Keys()
	return true, nil
}

// addCode extends l.Decrypt to the recovery code of in, which may be newer than the full backup.
func (l *Loaded) addCode(in increment) {
	if in.info.Code == cmp.Or(l.lastCode, l.Info.Code) {
		return
	}
	previous, next := l.Decrypt, in.decrypt
	l.lastCode = in.info.Code
	l.Decrypt = func(sealed []byte) ([]byte, error) {
		if plain, err := next(sealed); err == nil {
			return plain, nil
		}
		return previous(sealed)
	}
}

// Options returns the options for opening a state machine on the restored state.
func (l *Loaded) Options() (o state.Options, err error) {
	keys, err := l.Keys()
	if keys != nil {
		o.Unseal = keys.Open
	}
	return o, err
}

// withSecrets adds secrets that read needs but that are not authenticated until read returns. It
// discards them if read fails.
func (l *Loaded) withSecrets(s backupfile.Secrets, read func() error) error {
	secrets, keys := l.Secrets, l.keys
	l.keys = nil // make AddSecrets work on a copy
	_, err := l.AddSecrets(s)
	if err == nil {
		err = read()
	}
	if err != nil {
		l.Secrets, l.keys = secrets, keys
	}
	return err
}

// Moment returns the point in time that the restored state represents.
func (l *Loaded) Moment() time.Time {
	if l.Time.IsZero() {
		return l.Info.Time
	}
	return l.Time
}

// openBase reads the full backup into e, and opens its state.
func (s *Source) openBase(ctx context.Context, e *storage.Engine) (*Loaded, *state.Machine, error) {
	l, err := s.loadBase(ctx, func(r io.Reader) (state.SnapshotInfo, error) {
		if err := clearEngine(e); err != nil { // remove the remains of an attempt with a corrupt full backup
			return state.SnapshotInfo{}, err
		}
		return state.ReadSnapshot(r, e)
	})
	if err != nil {
		return nil, nil, err
	}
	o, err := l.Options()
	if err != nil {
		return nil, nil, err
	}
	m, err := state.Open(e, o)
	return l, m, err
}

// Open builds the state at the target in e, which must be empty. Unlike Load, it reads no later files,
// so the state lacks later revocations and must never become a cluster. The caller must close the machine.
func (s *Source) Open(ctx context.Context, e *storage.Engine) (*state.Machine, error) {
	l, m, err := s.openBase(ctx, e)
	if err != nil {
		return nil, err
	}
	if err := s.replay(ctx, newPlayer(&s.o, l, m)); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	return m, nil
}

// Load builds the restored state in e, which must be empty.
func (s *Source) Load(ctx context.Context, e *storage.Engine) (*Loaded, error) {
	l, m, err := s.openBase(ctx, e)
	if err != nil {
		return nil, err
	}
	l.Carryover = newCarryover(e, l)
	p := newPlayer(&s.o, l, m)
	if err = s.replay(ctx, p); err == nil {
		l.Encryption, err = m.EncryptionInForce()
	}
	if err == nil && s.history != nil {
		err = s.readLater(ctx, l, p.at)
	} else if err == nil {
		s.o.Note("only this file is read, so the keys and revocations in later backups are NOT carried over. " +
			"If scheduled backups cover its time, specify their destination instead, with --at " + backupplan.Moment(l.Info.Time) + ". Otherwise, repeat the revocations")
	}
	if err = errors.Join(err, l.Carryover.finish(), m.Close()); err != nil {
		return nil, err
	}
	if !l.lacksSuccessor {
		l.RevocationsUntil = revocationsUntil(l.coverage)
	}
	return l, nil
}

// Verify reads and verifies the files that Load would read, without storing anything. The result
// describes later files only in Unreadable. rows receives the rows of the full backup and the later
// writes.
func (s *Source) Verify(ctx context.Context, rows *mvcc.Picker) (*Loaded, error) {
	l, err := s.loadBase(ctx, func(r io.Reader) (state.SnapshotInfo, error) {
		rows.Reset() // an unusable file may have been read first
		return state.CheckSnapshot(r, rows.Add)
	})
	if err != nil {
		return nil, err
	}
	p := newPlayer(&s.o, l, nil)
	p.rows = rows
	if err = s.replay(ctx, p); err == nil && s.history != nil {
		known := l.Known
		err = s.readLater(ctx, l, p.at)
		l.Known = known
	}
	if err != nil {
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

// loadBase calls read with the full backup that the restore starts from. If that file is unusable,
// it falls back to the previous full backup.
func (s *Source) loadBase(ctx context.Context, read func(io.Reader) (state.SnapshotInfo, error)) (l *Loaded, err error) {
	load := func(r *backupfile.Reader) error {
		if r.Info.Level > state.MaxLevel {
			return errNewerRelease.WithHint("the backup was written by release %q at feature level %d; use that release or later", r.Info.Release, r.Info.Level)
		}
		if s.o.Cluster != 0 && s.o.Cluster != r.Info.Cluster {
			return ErrNothing.WithHint("the file is a backup of cluster %016x", r.Info.Cluster)
		}
		info, err := read(r)
		if err == nil && (info.Cluster != r.Info.Cluster || info.Index != r.Info.Index) {
			err = backupfile.ErrCorrupt.WithHint("the header does not match the content")
		}
		l = &Loaded{Info: r.Info, Secrets: r.Secrets, Revision: r.Info.Revision, Decrypt: r.Decrypt, Files: 1}
		l.record(r.Info)
		if code := s.o.Keys.Code; code != nil {
			l.Codes = append([]seal.Secret{*code}, s.o.Keys.MoreCodes...)
		}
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
			s.noteUnusableAfter(base)
			l.Skipped = skipped
			return l, nil
		}
		skipped = append(skipped, fileError(base, ""))
	}
}

// noteUnusableAfter names the full backups that could have replaced base if they were usable.
func (s *Source) noteUnusableAfter(base *backupplan.File) {
	for _, f := range s.history.Files[slices.Index(s.history.Files, base):] {
		if f.Full() && f.Problem != nil && s.o.target().Includes(f) {
			s.o.Note("using an earlier full backup instead of " + backupplan.Reason(fileError(f, "")))
		}
	}
}

var errNewerRelease = fault.New(fault.Unsupported, "the backup was written by a newer release")

// replay applies the incremental backups up to the target, and fails if they do not reach it.
func (s *Source) replay(ctx context.Context, p *player) error {
	for again := s.history != nil; again; {
		again = false
		for f, in := range s.increments(ctx, s.history.Chain(p.at.Index), s.o.Keys) {
			if in.err == nil {
				in.err = p.checkContinuity(in)
			}
			if in.err != nil {
				if err := recordProblem(ctx, f, in.err); err != nil {
					return err
				}
				again = true // another leader may have backed up the same entries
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
