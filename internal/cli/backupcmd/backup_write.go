package backupcmd

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// A copier fetches a backup from a member. When the member starts to respond, the copier calls
// begin and writes the backup to the returned writer.
type copier func(ctx context.Context, begin func() (io.Writer, error)) error

// writtenBackup describes a file written by WriteBackup.
type writtenBackup struct {
	Path    string
	checked bool // the file was read back from the destination

	bytes    int64
	sum      hash.Hash
	head     []byte // first headBytes bytes of the file
	info     backupfile.Info
	complete bool // the member sent the entire backup
}

const (
	headBytes = 256 << 10 // larger than a backup's header
	// confirmWait is the timeout for checking the destination after Ctrl-C, and for the cleanup.
	confirmWait = 5 * time.Second
)

// Write implements io.Writer.
func (f *writtenBackup) Write(p []byte) (int, error) {
	f.head = append(f.head, p[:min(len(p), headBytes-len(f.head))]...)
	f.bytes += int64(len(p))
	return f.sum.Write(p)
}

// fetch runs copyTo and records the size, checksum and header of the data.
func (f *writtenBackup) fetch(ctx context.Context, copyTo copier, begin func() io.Writer) error {
	err := copyTo(ctx, func() (io.Writer, error) { return io.MultiWriter(begin(), f), nil })
	if err != nil {
		return err
	}
	if f.info, err = backupfile.ReadInfo(bytes.NewReader(f.head)); err != nil {
		return fmt.Errorf("the server did not send a backup: %w", err)
	}
	f.complete = true
	return nil
}

// WriteBackup copies a backup to a new file, and then confirms that the file exists at the
// destination. The file becomes visible only when it is complete.
func WriteBackup(ctx context.Context, to string, stdout io.Writer, copyTo copier) (*writtenBackup, error) {
	f := &writtenBackup{Path: to, sum: sha256.New()}
	if to == "-" {
		err := f.fetch(ctx, copyTo, func() io.Writer { return stdout })
		if err != nil && ctx.Err() != nil {
			err = errors.New("interrupted: the backup on standard output is incomplete and cannot be restored")
		}
		return f, err
	}
	place, name, err := backupName(ctx, to)
	if err != nil {
		return nil, err
	}
	store, err := blobstore.At(place, os.Getenv)
	if err != nil {
		return nil, err
	}
	f.Path = blobstore.Join(place, name)
	if err := f.confirm(ctx, store, name, f.put(ctx, store, name, copyTo)); err != nil {
		return nil, err
	}
	if !blobstore.IsURL(place) {
		removeAbandonedBackups(ctx, store, f.Path)
	}
	return f, nil
}

// backupName returns the directory or S3 prefix, and the file name, for a backup written to the
// destination to.
func backupName(ctx context.Context, to string) (place, name string, err error) {
	if !blobstore.IsURL(to) && !strings.HasSuffix(to, "/") {
		switch info, err := blobstore.Stat(ctx, to); {
		case ctx.Err() != nil:
			return "", "", errInterruptedBackup
		case err != nil || info.Mode().IsRegular():
			place, name = blobstore.Split(to)
			return place, name, nil
		case !info.IsDir():
			return "", "", cmdutil.UsageError(fmt.Errorf("%s is not a file", to))
		}
	}
	// The random suffix distinguishes backups that start in the same second.
	return to, fmt.Sprintf("holdfast-%s-%s.backup", time.Now().UTC().Format("20060102T150405Z"), strings.ToLower(rand.Text()[:8])), nil
}

// put stores the data that copyTo writes.
func (f *writtenBackup) put(ctx context.Context, store blobstore.Store, name string, copyTo copier) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out, in := io.Pipe()
	begun, copied := make(chan struct{}), make(chan error, 1)
	go func() {
		err := f.fetch(ctx, copyTo, func() io.Writer { close(begun); return in })
		in.CloseWithError(err) // a nil error signals EOF
		copied <- err
	}()
	select {
	case err := <-copied:
		return err
	case <-begun:
	}
	err := store.Put(ctx, name, out)
	out.CloseWithError(err)
	if err != nil {
		cancel()
	}
	if cerr := <-copied; err == nil {
		err = cerr
	}
	return err
}

var errInterruptedBackup = errors.New("interrupted: no file was written")

// confirm determines the outcome of the backup from putErr and the actual state of the destination.
func (f *writtenBackup) confirm(ctx context.Context, store blobstore.Store, name string, putErr error) error {
	switch {
	case errors.Is(putErr, blobstore.ErrExists):
		return blobstore.ErrExists.WithHint("a backup never overwrites %s. Specify a different file, or a directory to get a new file each time", shell.Quote(f.Path))
	case putErr != nil && ctx.Err() == nil:
		return putErr
	case !f.complete:
		return errInterruptedBackup
	}
	// The file may exist even if put was interrupted, so the check must outlive ctx.
	checkCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(confirmWait, cancel) })()
	err := blobstore.Confirm(checkCtx, store, name, f.head, f.bytes)
	f.checked = err == nil
	switch {
	case putErr != nil && errors.Is(err, blobstore.ErrNotFound):
		return fmt.Errorf("interrupted: %s was not written", f.Path)
	case putErr != nil:
		return cmdutil.WithHint(fmt.Errorf("interrupted while %s was being completed", f.Path), "the file may exist. To check it: holdfast backup verify "+shell.Quote(f.Path))
	case err != nil && !errors.Is(err, blobstore.ErrRefused): // write-only credentials are allowed
		return fmt.Errorf("the destination accepted %s, but reading it back failed: %w", f.Path, err)
	}
	return nil
}

// removeAbandonedBackups removes temporary files from manual backups that have not been modified
// for a day. The file at path was just written, so its modification time serves as the file
// server's current time.
func removeAbandonedBackups(ctx context.Context, store blobstore.Store, path string) {
	ctx, cancel := context.WithTimeout(ctx, confirmWait)
	defer cancel()
	newest, err := blobstore.Stat(ctx, path)
	if err != nil {
		return
	}
	_, _ = blobstore.RemoveUnfinished(ctx, store, func(o blobstore.Object) bool { // a failed cleanup does not affect the backup
		_, scheduled := backupfile.ParseName(o.Name)
		return !scheduled && newest.ModTime().Sub(o.Modified) > 24*time.Hour
	})
}
