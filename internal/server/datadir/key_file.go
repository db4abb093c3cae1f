package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/security/seal"
)

// A key file is replaced in steps that a crash may interrupt: the new content is written beside it,
// the keyring gets a slot for the new key, and the new content is renamed into place. The previous
// content is kept, because set-aside directories or other members may still need it.
const (
	nextSuffix     = ".next"
	previousSuffix = ".previous-"
)

// sibling returns the location of a file beside the key file.
func (k Key) sibling(path string) Key {
	k.at = path
	return k
}

// previous returns the files that hold earlier contents of a key file, newest first.
func (k Key) previous() (keys []Key) {
	if k.provider != "file" {
		return nil
	}
	paths, _ := filepath.Glob(escapeGlob(k.at) + previousSuffix + "*") // the pattern is well formed
	for _, path := range slices.Backward(paths) {
		keys = append(keys, k.sibling(path))
	}
	return keys
}

var errNotReplaceable = errors.New("the member cannot replace it")

// prepareNext writes the next content of a key file beside it. It fails if the file is not one that
// this process can replace permanently, such as a mounted Secret. The caller calls undo if it will
// not call installNext.
func (k Key) prepareNext(content seal.Secret, now time.Time) (undo func(), err error) {
	info, err := os.Lstat(k.at)
	if k.provider != "file" || err != nil || !info.Mode().IsRegular() {
		return nil, errNotReplaceable
	}
	if k.env.Mounts != nil {
		if _, lost, err := k.env.Mounts(k.dir, filepath.Dir(k.at)); err != nil || lost {
			return nil, errNotReplaceable
		}
	}
	kept := unusedPath(k.at + previousSuffix + timeStamp(now))
	faultinject.KillBefore("the linking of " + kept)
	if err := os.Link(k.at, kept); err != nil { // also fails for a bind mount
		return nil, err
	}
	undo = func() { _, _ = os.Remove(kept), k.removeNext() } // leftovers are harmless
	if err := k.writeNext(content, info); err != nil {
		undo()
		return nil, err
	}
	return undo, nil
}

func (k Key) writeNext(content seal.Secret, like fs.FileInfo) error {
	if err := k.removeNext(); err != nil {
		return err
	}
	faultinject.KillBefore("the creation of " + k.at + nextSuffix)
	f, err := os.OpenFile(k.at+nextSuffix, os.O_CREATE|os.O_EXCL|os.O_WRONLY, like.Mode().Perm())
	if err != nil {
		return err
	}
	faultinject.KillBefore("the writing of " + k.at + nextSuffix)
	_, err = f.Write(content.Reveal())
	return errors.Join(err, chownLike(f.Fd(), like), f.Chmod(like.Mode().Perm()), f.Sync(), f.Close(), syncDir(filepath.Dir(k.at)))
}

func (k Key) removeNext() error {
	if err := os.Remove(k.at + nextSuffix); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// installNext renames the next content into place.
func (k Key) installNext() error {
	faultinject.KillBefore("the renaming of " + k.at + nextSuffix)
	return os.Rename(k.at+nextSuffix, k.at)
}

// syncIfPossible syncs a file or directory that something else may have written. Pipes, read-only
// mounts and unreadable directories cannot be synced, so only I/O errors and a full disk count.
func syncIfPossible(path string) error {
	if info, err := os.Stat(path); err != nil || !info.IsDir() && !info.Mode().IsRegular() {
		return nil
	}
	f, err := os.Open(path)
	if err == nil {
		err = errors.Join(f.Sync(), f.Close())
	}
	if errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) {
		return err
	}
	return nil
}

// checkNewFile returns an error if the location is a missing key file that might not be there at the
// next start.
func (k Key) checkNewFile() error {
	if k.exists() {
		return nil
	}
	parent := filepath.Dir(k.at)
	if _, err := os.Stat(parent); err != nil {
		return ErrKeyLocation.WithHint("%v; mount or create that directory first", err)
	}
	k.configured = false
	if err := k.checkDurable(k.dir); err != nil {
		return ErrKeyLocation.WithHint("%v; choose a persistent location for the new key file", err)
	}
	return nil
}
