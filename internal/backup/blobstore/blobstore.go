// Package blobstore stores named files in a directory or an S3-compatible object store.
//
// It parses a destination given as a path or URL, and writes, lists, reads and removes files. It
// does not interpret their content, and supports only credentials that the standard AWS tools would
// find.
//
// Writes are atomic: a file whose write failed is never listed, and an existing file is never
// overwritten. The package contacts only addresses that the user has configured. In particular,
// credentials never come from the instance metadata service.
package blobstore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"net/url"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

var (
	// ErrNotFound means that the file does not exist.
	ErrNotFound = fault.New(fault.NotFound, "there is no such file")
	// ErrExists means that a file was not written because its name is already in use.
	ErrExists = fault.New(fault.Conflict, "a file of that name already exists")
	// ErrRefused means that the S3 credentials are invalid or lack a permission.
	ErrRefused = fault.New(fault.Denied, "S3 rejected the credentials")
	// ErrArchived means that a file is in a storage class from which it must be restored before it
	// can be read.
	ErrArchived = fault.New(fault.Conflict, "the file is archived")
	// ErrProtected means that the destination refused to delete a file because of a retention lock
	// or a missing permission. Deleting other files, or the same file later, may still succeed.
	ErrProtected = fault.New(fault.Denied, "the backup destination refuses to delete the file")
)

// withheld marks an error that Withheld recognizes.
type withheld struct{ error }

func (w withheld) Unwrap() error { return w.error }

// Withheld reports whether err means that a store did not deliver a file. Such an error does not
// show that the file is missing or corrupt.
func Withheld(err error) bool {
	return errors.As(err, new(withheld)) || errors.As(err, new(*fs.PathError))
}

// Store stores files by name. Names must not contain slashes. Every method returns when its context
// is done, even if the destination has stopped responding.
type Store interface {
	// Put writes a new file. If the name is in use, it returns ErrExists and changes nothing.
	Put(ctx context.Context, name string, content io.Reader) error
	// Open opens a file for reading, or returns ErrNotFound. The caller may close it before EOF.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns all files, sorted by name.
	List(ctx context.Context) ([]Object, error)
	// Remove deletes a file if it exists. It returns ErrProtected if the destination refuses.
	Remove(ctx context.Context, name string) error
}

// Object describes a stored file.
type Object struct {
	Name     string
	Bytes    int64
	Modified time.Time
	// Cold means that the storage class is an archive. Only a read shows whether a readable copy
	// exists.
	Cold bool
}

// OpenHead is like s.Open, for a caller that expects to read at most the given number of bytes. The
// caller may read further, at the cost of another request.
func OpenHead(ctx context.Context, s Store, name string, bytes int64) (io.ReadCloser, error) {
	if b, ok := s.(*bucket); ok {
		return b.openHead(ctx, name, bytes)
	}
	return s.Open(ctx, name)
}

// ListAfter returns the files whose names begin with prefix and sort after the given name. The
// stores of this package do not fetch the other files.
func ListAfter(ctx context.Context, s Store, prefix, after string) ([]Object, error) {
	if s, ok := s.(interface {
		listAfter(context.Context, string, string) ([]Object, error)
	}); ok {
		return s.listAfter(ctx, prefix, after)
	}
	list, err := s.List(ctx)
	return slices.DeleteFunc(list, func(o Object) bool { return o.Name <= after || !strings.HasPrefix(o.Name, prefix) }), err
}

// RemoveUnfinished removes data left by interrupted Put calls: multipart uploads in a bucket, or
// temporary files in a directory. An abandoned write is indistinguishable from a write in progress,
// so a write is removed only if abandoned returns true. RemoveUnfinished returns the number of
// removed writes. The Object passed to abandoned has the file's intended name and the time of the
// last write (for a bucket, the first write).
func RemoveUnfinished(ctx context.Context, s Store, abandoned func(Object) bool) (int, error) {
	if s, ok := s.(interface {
		removeUnfinished(context.Context, func(Object) bool) (int, error)
	}); ok {
		return s.removeUnfinished(ctx, abandoned)
	}
	return 0, nil
}

// IsURL reports whether a destination is a URL rather than a local path.
func IsURL(dest string) bool { return strings.Contains(dest, "://") }

// At returns the store for a destination, which is a directory path or s3://BUCKET/PREFIX. getenv
// is used to look up the standard AWS environment variables. If they select a role, single sign-on
// or a container's credentials, the AWS SDK reads the details from the environment of the process.
func At(dest string, getenv func(string) string) (Store, error) {
	if !IsURL(dest) {
		return directory{path: dest, calls: &calls{}}, nil
	}
	u, err := url.Parse(dest)
	if err != nil || u.Scheme != "s3" || u.Host == "" {
		return nil, ErrDestination.WithHint("%s", suggest(dest))
	}
	return newBucket(u, getenv)
}

// Split splits the path or URL of a file into the location of its store and the file name.
func Split(dest string) (store, name string) {
	query := ""
	if IsURL(dest) {
		if i := strings.IndexByte(dest, '?'); i >= 0 {
			dest, query = dest[:i], dest[i:]
		}
	}
	i := strings.LastIndexByte(dest, '/')
	switch {
	case i < 0:
		return ".", dest
	case i == 0:
		return "/", dest[1:]
	}
	return dest[:i] + query, dest[i+1:]
}
