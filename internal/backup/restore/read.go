package restore

import (
	"context"
	"errors"
	"io"
	"iter"
	"sync"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
)

// readFull decrypts a full backup, passes its state to load, and closes the file. Errors caused by
// the file itself are returned as fileErr.
func (s *Source) readFull(ctx context.Context, file io.ReadCloser, keys backupfile.Keys, load func(*backupfile.Reader) error) (fileErr, err error) {
	defer file.Close() // read-only, so the error is irrelevant
	r, err := backupfile.Open(&countingReader{r: file, ctx: ctx, onRead: s.o.Progress}, keys)
	if err != nil {
		return err, nil
	}
	defer r.Close()
	switch r.Info.Kind {
	case backupfile.KindState:
	case backupfile.KindAuthority:
		return backupfile.ErrNoBackup.WithHint("the file is an export of one CA; import it with holdfast ca import NAME FILE, or add --dry-run to check it"), nil
	default:
		return backupfile.ErrNoBackup.WithHint("the file is an incremental backup; specify the directory or S3 prefix that contains it"), nil
	}
	err = load(r)
	if fileErr := r.Finish(); fileErr != nil { // a corrupt file is the real cause of any error from load
		return fileErr, nil
	}
	return nil, err
}

// readScheduled is like readFull, but for a scheduled backup. If the file itself is bad, it sets
// the file's Problem and returns nil.
func (s *Source) readScheduled(ctx context.Context, f *backupplan.File, keys backupfile.Keys, load func(*backupfile.Reader) error) error {
	var err, mismatch error
	file, fileErr := s.store.Open(ctx, f.String())
	if fileErr == nil {
		fileErr, err = s.readFull(ctx, file, keys, func(r *backupfile.Reader) error {
			if mismatch = f.Matches(r.Info); mismatch != nil {
				return nil
			}
			return load(r)
		})
	}
	if fileErr == nil {
		fileErr = mismatch
	}
	if fileErr != nil {
		return recordProblem(ctx, f, fileErr)
	}
	return err
}

// recordProblem records err as the Problem of f. It returns an error only if ctx is done or the
// failure was caused by the destination.
func recordProblem(ctx context.Context, f *backupplan.File, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if f.Problem = err; backupplan.Unavailable(ctx, err) {
		return fileError(f, "")
	}
	return nil
}

// increment is the result of reading and authenticating an incremental backup.
type increment struct {
	info    backupfile.Info
	secrets backupfile.Secrets
	entries []backupfile.Entry
	decrypt func(sealed []byte) ([]byte, error)
	err     error
}

// readAhead is the number of incremental backups that are fetched and decrypted concurrently. Each
// holds up to about 8 MiB.
const readAhead = 32

// increments reads files in parallel and yields them in order.
func (s *Source) increments(ctx context.Context, files []*backupplan.File, keys backupfile.Keys) iter.Seq2[*backupplan.File, increment] {
	return func(yield func(*backupplan.File, increment) bool) {
		// Wait for reads in progress instead of canceling them, because a directory store treats an
		// abandoned call as a sign of a hung mount.
		var readers sync.WaitGroup
		defer readers.Wait()
		var slots [readAhead]chan increment
		start := func(i int) {
			slot := make(chan increment, 1)
			slots[i%readAhead] = slot
			readers.Go(func() {
				var in increment
				in.err = s.readIncrement(ctx, files[i], keys, &in)
				slot <- in
			})
		}
		for i := range min(readAhead, len(files)) {
			start(i)
		}
		for i, f := range files {
			in := <-slots[i%readAhead]
			if i+readAhead < len(files) {
				start(i + readAhead)
			}
			s.o.Files(i+1, len(files))
			s.o.Progress(f.Size)
			if !yield(f, in) {
				return
			}
		}
	}
}

func (s *Source) readIncrement(ctx context.Context, f *backupplan.File, keys backupfile.Keys, into *increment) error {
	file, err := s.store.Open(ctx, f.String())
	if err != nil {
		return err
	}
	defer file.Close() // read-only, so the error is irrelevant
	r, err := backupfile.Open(file, keys)
	if err != nil {
		return err
	}
	defer r.Close()
	if err := f.Matches(r.Info); err != nil {
		return err
	}
	into.info, into.secrets, into.decrypt = r.Info, r.Secrets, r.Decrypt
	for entries := backupfile.NewEntries(r, f.From); ; {
		e, err := entries.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		into.entries = append(into.entries, e)
	}
	if f.From+uint64(len(into.entries)) != f.Index {
		return backupfile.ErrCorrupt.WithHint("the log entries in the file do not match the file header")
	}
	return nil
}

// countingReader is a reader that reports the number of bytes read and fails once its context is
// done.
type countingReader struct {
	r      io.Reader
	ctx    context.Context
	onRead func(int64)
}

// Read implements io.Reader.
func (c *countingReader) Read(p []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := c.r.Read(p)
	c.onRead(int64(n))
	return n, err
}
