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
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// A copier fetches a backup from a member. When the member starts to answer, it calls begin and
// writes to the result.
type copier func(ctx context.Context, begin func() (io.Writer, error)) error

// writtenBackup is a file that WriteBackup writes.
type writtenBackup struct {
	Path    string
	checked bool // the file was read at the destination

	bytes    int64
	sum      hash.Hash
	head     []byte // the first headBytes
	info     backupfile.Info
	complete bool // the member sent all of it
}

const (
	headBytes = 256 << 10 // more than the header of a backup
	// confirmWait limits the look at the destination after Ctrl-C, and the cleanup.
	confirmWait = 5 * time.Second
)

// Write implements io.Writer.
func (f *writtenBackup) Write(p []byte) (int, error) {
	f.head = append(f.head, p[:min(len(p), headBytes-len(f.head))]...)
	f.bytes += int64(len(p))
	return f.sum.Write(p)
}

// fetch runs copyTo and notes what it writes.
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

// WriteBackup copies a backup to a new file, which appears only when it is complete, and then looks
// for the file at the destination.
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
		removeKilledBackups(ctx, store, f.Path)
	}
	return f, nil
}

// backupName returns the directory or prefix of the file for the destination to, and its name.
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
	// The random part keeps apart the backups that start in the same second.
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
		in.CloseWithError(err) // nil means the end of the file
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

// confirm turns the result of put into what is true of the destination.
func (f *writtenBackup) confirm(ctx context.Context, store blobstore.Store, name string, putErr error) error {
	switch {
	case errors.Is(putErr, blobstore.ErrExists):
		return blobstore.ErrExists.WithHint("a backup never replaces %s. Name a directory to get a new file each time, or another file", cmdutil.ShellQuote(f.Path))
	case putErr != nil && ctx.Err() == nil:
		return putErr
	case !f.complete:
		return errInterruptedBackup
	}
	// The file may be there although put was interrupted, so the look outlasts ctx.
	look, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(confirmWait, cancel) })()
	err := blobstore.Confirm(look, store, name, f.head, f.bytes)
	f.checked = err == nil
	switch {
	case putErr != nil && errors.Is(err, blobstore.ErrNotThere):
		return fmt.Errorf("interrupted: %s was not written", f.Path)
	case putErr != nil:
		return cmdutil.WithHint(fmt.Errorf("interrupted while %s was being completed", f.Path), "it may be there. Check it: holdfast backup verify "+cmdutil.ShellQuote(f.Path))
	case err != nil && !errors.Is(err, blobstore.ErrRefused): // credentials that may only write are fine
		return fmt.Errorf("the destination accepted %s, but reading it back failed: %w", f.Path, err)
	}
	return nil
}

// removeKilledBackups removes the temporary files of manual backups that nothing has written to for
// a day. The file at path is new, and shows the time of the file server.
func removeKilledBackups(ctx context.Context, store blobstore.Store, path string) {
	ctx, cancel := context.WithTimeout(ctx, confirmWait)
	defer cancel()
	newest, err := blobstore.Stat(ctx, path)
	if err != nil {
		return
	}
	_, _ = blobstore.RemoveUnfinished(ctx, store, func(o blobstore.Object) bool { // the backup is good either way
		_, scheduled := backupfile.ParseName(o.Name)
		return !scheduled && newest.ModTime().Sub(o.Modified) > 24*time.Hour
	})
}
