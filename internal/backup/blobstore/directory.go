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

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/faultinject"
)

// directory is a Store backed by a directory, which may be on an unreachable file server.
type directory struct {
	path     string
	calls    *calls
	existing bool // if false, a missing directory is empty, and the first write creates it
}

// Existing returns s, except that a missing directory is an error, because it may be unmounted.
func Existing(s Store) Store {
	if d, ok := s.(directory); ok {
		return directory{d.path, d.calls, true}
	}
	return s
}

// Stat is like os.Stat, but returns early when ctx is done.
func Stat(ctx context.Context, path string) (fs.FileInfo, error) {
	return run(ctx, &calls{}, func() (fs.FileInfo, error) { return os.Stat(path) }, func(fs.FileInfo) {})
}

// partialSuffix is the suffix of a file that is being written: .NAME.RANDOM.holdfast-part.
const partialSuffix = ".holdfast-part"

// cleanupWait is how long a canceled Put waits for its temporary file to be removed. The wait is
// needed because a command exits as soon as Put returns.
const cleanupWait = time.Second

// Put implements Store.
func (d directory) Put(ctx context.Context, name string, content io.Reader) error {
	lent := newRevocableReader(content)
	defer lent.revoke()
	graceCtx, cancelGrace := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancelGrace(nil)
	defer context.AfterFunc(ctx, func() { time.AfterFunc(cleanupWait, func() { cancelGrace(context.Cause(ctx)) }) })()
	_, err := call(graceCtx, d.calls, func() (nothing, error) { return nothing{}, d.put(ctx, name, lent) }, dropNothing)
	return err
}

func (d directory) put(ctx context.Context, name string, content io.Reader) error {
	path := filepath.Join(d.path, name)
	if _, err := os.Lstat(path); err == nil { // fail early; publish makes the authoritative check
		return ErrExists.WithHint("%s", path)
	}
	if !d.existing {
		if err := os.MkdirAll(d.path, 0o700); err != nil {
			return err
		}
	}
	w := atomicfile.Writer{Suffix: partialSuffix, Strict: true, Publish: func(from, to string) error {
		if err := context.Cause(ctx); err != nil {
			return err // do not publish the file if the caller has already seen a failure
		}
		faultinject.KillBefore("the renaming of " + name)
		if err := publish(from, to); errors.Is(err, fs.ErrExist) {
			return ErrExists.WithHint("%s", path)
		} else if err != nil {
			return err
		}
		faultinject.KillBefore("the sync of " + d.path)
		return nil
	}}
	return w.Write(path, func(f *os.File) error {
		_, err := io.Copy(f, contextReader{ctx, content})
		faultinject.KillBefore("the sync of " + name)
		return err
	})
}

// Open implements Store.
func (d directory) Open(ctx context.Context, name string) (io.ReadCloser, error) {
	path := filepath.Join(d.path, name)
	f, err := call(ctx, d.calls, func() (*os.File, error) { return os.Open(path) }, func(f *os.File) { _ = f.Close() })
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNotFound.WithHint("%s", path)
	}
	if err != nil {
		return nil, err
	}
	return &fileReader{ctx: ctx, calls: d.calls, file: f}, nil
}

// List implements Store.
func (d directory) List(ctx context.Context) ([]Object, error) { return d.listAfter(ctx, "", "") }

func (d directory) listAfter(ctx context.Context, prefix, after string) ([]Object, error) {
	return d.list(ctx, func(name string) bool {
		return name > after && strings.HasPrefix(name, prefix) && !strings.HasSuffix(name, partialSuffix)
	})
}

// list returns the regular files that want selects, sorted by name.
func (d directory) list(ctx context.Context, want func(name string) bool) ([]Object, error) {
	return call(ctx, d.calls, func() ([]Object, error) {
		entries, err := os.ReadDir(d.path)
		if err != nil && (d.existing || !errors.Is(err, fs.ErrNotExist)) {
			return nil, err
		}
		var out []Object
		for _, e := range entries {
			if !want(e.Name()) {
				continue
			}
			switch info, err := e.Info(); {
			case errors.Is(err, fs.ErrNotExist): // removed concurrently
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
	files, err := d.list(ctx, func(name string) bool { return name[0] == '.' && strings.HasSuffix(name, partialSuffix) })
	removed := 0
	for _, f := range files {
		temporary := f.Name
		f.Name = strings.TrimSuffix(temporary[1:], partialSuffix)
		f.Name = strings.TrimSuffix(f.Name, filepath.Ext(f.Name)) // strip the random part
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

// contextReader is a reader that fails once its context is done.
type contextReader struct {
	ctx context.Context
	io.Reader
}

// Read implements io.Reader.
func (b contextReader) Read(p []byte) (int, error) {
	if err := context.Cause(b.ctx); err != nil {
		return 0, err
	}
	faultinject.KillBefore("the next bytes")
	return b.Reader.Read(p)
}
