// Package blobstore keeps files by name: in a directory, or in a store that speaks S3.
//
// Job: read where to from a path or URL, write whole files that appear at once or not at all, list, read and remove them.
// Not its job: what the files hold; credentials beyond those that S3's own tools find.
//
// Invariants: a name stands for a whole file: one whose writing failed is not listed, and none is overwritten. Nothing is read from an address that the user
// did not name: credentials come from the environment or a file, never from a cloud's metadata service.
package blobstore

import (
	"context"
	"io"
	"net/url"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

var (
	// ErrNotThere says that there is no file of that name.
	ErrNotThere = fault.New(fault.NotFound, "there is no such file")
	// ErrExists says that a file was not written because its name is taken.
	ErrExists = fault.New(fault.Conflict, "a file of that name already exists")
	// ErrRefused says that the credentials for S3 are wrong or lack a permission.
	ErrRefused = fault.New(fault.Denied, "S3 refuses the credentials")
	// ErrProtected says that the destination refused to delete a file, because of a retention lock
	// or a missing permission. Other files may be deletable, and this file may be so later.
	ErrProtected = fault.New(fault.Denied, "the backup destination refuses to delete the file")
)

// Store keeps files. Names have no slashes. A call ends with its context, also where the place does not answer any more.
type Store interface {
	// Put writes a new file. If the name is taken, it returns ErrExists and changes nothing.
	Put(ctx context.Context, name string, content io.Reader) error
	// Open reads a file from its beginning, or returns ErrNotThere. The caller may close it early.
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns all files, by name.
	List(ctx context.Context) ([]Object, error)
	// Remove removes a file, if it is there. A refusal is ErrProtected.
	Remove(ctx context.Context, name string) error
}

// Object is one file.
type Object struct {
	Name     string
	Bytes    int64
	Modified time.Time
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

// RemoveUnfinished removes what interrupted calls of Put have left: multipart uploads in a bucket,
// temporary files in a directory. It cannot tell an abandoned write from a running write, so it
// removes only those that abandoned selects, and returns their number. The Object has the name that
// the file would have had, and the time of the last write (in a bucket, of the first write).
func RemoveUnfinished(ctx context.Context, s Store, abandoned func(Object) bool) (int, error) {
	if s, ok := s.(interface {
		removeUnfinished(context.Context, func(Object) bool) (int, error)
	}); ok {
		return s.removeUnfinished(ctx, abandoned)
	}
	return 0, nil
}

// IsURL reports whether a place is a URL rather than a path of this host.
func IsURL(place string) bool { return strings.Contains(place, "://") }

// At returns the store at a place: a directory's path, or s3://BUCKET/PREFIX. getenv reads what S3's own tools read.
func At(place string, getenv func(string) string) (Store, error) {
	if !IsURL(place) {
		return directory{place, &calls{}}, nil
	}
	u, err := url.Parse(place)
	if err != nil || u.Scheme != "s3" || u.Host == "" {
		return nil, ErrDestination.WithHint("%s", suggest(place))
	}
	return newBucket(u, getenv)
}

// Split takes the place of one file apart: its store's, and its name.
func Split(place string) (store, name string) {
	query := ""
	if IsURL(place) {
		if i := strings.IndexByte(place, '?'); i >= 0 {
			place, query = place[:i], place[i:]
		}
	}
	i := strings.LastIndexByte(place, '/')
	switch {
	case i < 0:
		return ".", place
	case i == 0:
		return "/", place[1:]
	}
	return place[:i] + query, place[i+1:]
}
