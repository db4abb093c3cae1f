// Package keyfile replaces the file that holds a key encryption key (KEK) or its location.
//
// A file is replaced in steps that a crash may interrupt: the new content is written beside it, the
// keyring gets a slot for the new key, and the new content is renamed into place. The previous
// content is kept, because set-aside directories or other members may still need it.
package keyfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/fsync"
)

// File is the path of a key file.
type File string

// PreviousSuffix follows the path of a key file in the names of its previous contents.
const PreviousSuffix = ".previous-"

// ErrNotRegular means that a key file is a symbolic link or a special file, as in a mounted Secret.
var ErrNotRegular = errors.New("it is not a regular file")

func (f File) dir() string { return filepath.Dir(string(f)) }

// Next returns the path of the content that Prepare writes.
func (f File) Next() string { return string(f) + ".next" }

// Previous returns the files that hold earlier contents of the file, newest first.
func (f File) Previous() (paths []string) {
	entries, _ := os.ReadDir(f.dir()) // no previous content can be found in an unreadable directory
	for _, e := range slices.Backward(entries) {
		if strings.HasPrefix(e.Name(), filepath.Base(string(f))+PreviousSuffix) {
			paths = append(paths, filepath.Join(f.dir(), e.Name()))
		}
	}
	return paths
}

// Prepare writes the next content beside the file, with the file's owner and mode, and keeps the
// current content at the path kept. If the file is missing, kept is empty. The caller then calls
// Install or Discard.
func (f File) Prepare(content []byte, now time.Time) (kept string, err error) {
	like, err := os.Lstat(string(f))
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return "", err
	case !like.Mode().IsRegular():
		return "", ErrNotRegular
	default:
		stem := string(f) + PreviousSuffix + now.UTC().Format("20060102T150405Z")
		kept = stem
		for i := 2; slices.Contains(f.Previous(), kept); i++ {
			kept = fmt.Sprintf("%s-%d", stem, i)
		}
		faultinject.KillBefore("the linking of " + kept)
		if err := os.Link(string(f), kept); err != nil { // also fails for a bind mount
			return "", err
		}
	}
	if err := f.writeNext(content, like); err != nil {
		f.Discard(kept)
		return "", err
	}
	return kept, nil
}

// writeNext writes the next content. If like is nil, only the current user can read it.
func (f File) writeNext(content []byte, like fs.FileInfo) error {
	if err := os.Remove(f.Next()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	faultinject.KillBefore("the creation of " + f.Next())
	next, err := os.OpenFile(f.Next(), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o400)
	if err != nil {
		return err
	}
	faultinject.KillBefore("the writing of " + f.Next())
	if _, err = next.Write(content); like != nil {
		err = errors.Join(err, ChownLike(next.Fd(), like), next.Chmod(like.Mode().Perm()))
	}
	return errors.Join(err, next.Sync(), next.Close(), fsync.Dir(f.dir()))
}

// Discard undoes Prepare. It ignores errors, because leftovers are harmless.
func (f File) Discard(kept string) {
	if _ = os.Remove(f.Next()); kept != "" {
		_ = os.Remove(kept)
	}
}

// Install durably renames the next content into place.
func (f File) Install() error {
	faultinject.KillBefore("the renaming of " + f.Next())
	if err := os.Rename(f.Next(), string(f)); err != nil {
		return err
	}
	return fsync.Dir(f.dir())
}
