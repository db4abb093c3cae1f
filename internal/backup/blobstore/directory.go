package blobstore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/faultinject"
)

// directory is a store in a directory, which is made when the first file comes. It may be on another host, which may be gone: every call ends
// with its context.
type directory struct {
	path  string
	calls *calls
}

// Stat is os.Stat, and ends with ctx.
func Stat(ctx context.Context, path string) (fs.FileInfo, error) {
	return run(ctx, &calls{}, func() (fs.FileInfo, error) { return os.Stat(path) }, func(fs.FileInfo) {})
}

// partial ends the name of a file that is being written: .NAME.RANDOM.holdfast-part.
const partial = ".holdfast-part"

// cleanupWait is how long a cancelled Put waits for the removal of its temporary file. A command
// exits as soon as Put returns.
const cleanupWait = time.Second

// Put implements Store.
func (d directory) Put(ctx context.Context, name string, content io.Reader) error {
	lent := lend(content)
	defer lent.end()
	patient, giveUp := context.WithCancelCause(context.WithoutCancel(ctx))
	defer giveUp(nil)
	defer context.AfterFunc(ctx, func() { time.AfterFunc(cleanupWait, func() { giveUp(context.Cause(ctx)) }) })()
	_, err := call(patient, d.calls, func() (nothing, error) { return nothing{}, d.put(ctx, name, lent) }, dropNothing)
	return err
}

func (d directory) put(ctx context.Context, name string, content io.Reader) (err error) {
	path := filepath.Join(d.path, name)
	if _, err := os.Lstat(path); err == nil { // before the content is read; publish decides
		return ErrExists.WithHint("%s", path)
	}
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(d.path, "."+name+".*"+partial) // 0600
	if err != nil {
		return err
	}
	defer func() {
		if err == nil {
			return
		}
		if left := os.Remove(f.Name()); left != nil && !errors.Is(left, fs.ErrNotExist) {
			err = errors.Join(err, left)
		}
	}()
	_, err = io.Copy(f, bound{ctx, content})
	faultinject.KillBefore("the sync of " + name)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = context.Cause(ctx) // who asked for the file has been told that it is not there
	}
	if err != nil {
		return err
	}
	faultinject.KillBefore("the renaming of " + name)
	if err = publish(f.Name(), path); errors.Is(err, fs.ErrExist) {
		return ErrExists.WithHint("%s", path)
	} else if err != nil {
		return err
	}
	faultinject.KillBefore("the sync of " + d.path)
	return syncDirectory(d.path)
}

// syncDirectory makes names durable.
func syncDirectory(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Open implements Store.
func (d directory) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	path := filepath.Join(d.path, name)
	f, err := call(ctx, d.calls, func() (*os.File, error) { return os.Open(path) }, func(f *os.File) { _ = f.Close() })
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNotThere.WithHint("%s", path)
	}
	if err != nil {
		return nil, err
	}
	return &opened{ctx: ctx, calls: d.calls, file: f}, nil
}

// List implements Store.
func (d directory) List(ctx context.Context) ([]Object, error) { return d.listAfter(ctx, "", "") }

func (d directory) listAfter(ctx context.Context, prefix, after string) ([]Object, error) {
	return d.list(ctx, func(name string) bool {
		return name > after && strings.HasPrefix(name, prefix) && !strings.HasSuffix(name, partial)
	})
}

// list returns the regular files that want selects, sorted by name.
func (d directory) list(ctx context.Context, want func(name string) bool) ([]Object, error) {
	return call(ctx, d.calls, func() ([]Object, error) {
		entries, err := os.ReadDir(d.path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		var out []Object
		for _, e := range entries {
			if !want(e.Name()) {
				continue
			}
			switch info, err := e.Info(); {
			case errors.Is(err, fs.ErrNotExist): // removed meanwhile
			case err != nil:
				return nil, err
			case info.Mode().IsRegular():
				out = append(out, Object{Name: e.Name(), Bytes: info.Size(), Modified: info.ModTime()})
			}
		}
		return out, nil
	}, func([]Object) {})
}

func (d directory) removeUnfinished(ctx context.Context, abandoned func(Object) bool) (int, error) {
	files, err := d.list(ctx, func(name string) bool { return name[0] == '.' && strings.HasSuffix(name, partial) })
	removed := 0
	for _, f := range files {
		temporary := f.Name
		f.Name = strings.TrimSuffix(temporary[1:], partial)
		f.Name = strings.TrimSuffix(f.Name, filepath.Ext(f.Name)) // the random part
		if !abandoned(f) {
			continue
		}
		if err := d.Remove(ctx, temporary); err != nil {
			return removed, err
		}
		removed++
	}
	return removed, err
}

// Remove implements Store.
func (d directory) Remove(ctx context.Context, name string) error {
	faultinject.KillBefore("the removal of " + name)
	_, err := call(ctx, d.calls, func() (nothing, error) { return nothing{}, os.Remove(filepath.Join(d.path, name)) }, dropNothing)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if errors.Is(err, fs.ErrPermission) {
		return ErrProtected.WithHint("%v", err)
	}
	return err
}

// bound is a reader that ends with a context.
type bound struct {
	ctx context.Context //nolint:containedctx // of one call
	io.Reader
}

// Read implements io.Reader.
func (b bound) Read(p []byte) (int, error) {
	if err := context.Cause(b.ctx); err != nil {
		return 0, err
	}
	faultinject.KillBefore("the next bytes")
	return b.Reader.Read(p)
}
