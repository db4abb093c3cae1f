package datadir

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/keyfile"
	"holdfast.dev/holdfast/internal/security/seal"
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
	for _, path := range k.file().Previous() {
		keys = append(keys, k.sibling(path))
	}
	return keys
}

var errNotReplaceable = errors.New("the member cannot replace it")

func (k Key) file() keyfile.File { return keyfile.File(k.at) }

// prepareNext is like keyfile.File.Prepare, but also fails if the new content would not be permanent.
func (k Key) prepareNext(content seal.Secret, now time.Time) (kept string, err error) {
	if k.provider != "file" {
		return "", errNotReplaceable
	}
	if k.configured = false; k.checkDurable() != nil {
		return "", errNotReplaceable
	}
	return k.file().Prepare(content.Reveal(), now)
}

const (
	lockRetry   = 20 * time.Millisecond
	lockTimeout = time.Minute
)

var errKeyFileBusy = fault.New(fault.Conflict, "another process is changing the key file")

// lockKeyFile waits until no other member is changing a key file that the members may share. The
// caller holds k.change, and may already hold the lock.
func (k *Keys) lockKeyFile(ctx context.Context) (unlock func(), err error) {
	key := k.d.key
	if key.provider != "file" || k.fileLocked {
		return func() {}, nil
	}
	for timeout := time.After(lockTimeout); ; {
		if release, ok := key.file().TryLock(); ok {
			k.fileLocked = true
			return func() {
				k.fileLocked = false
				release()
			}, nil
		}
		select {
		case <-ctx.Done():
			return nil, errClosed
		case <-timeout:
			return nil, errKeyFileBusy.WithHint("nothing was changed, because %s is locked; try again when the other member has finished", filepath.Dir(key.at))
		case <-time.After(lockRetry):
		}
	}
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
	if err := k.checkDurable(); err != nil {
		return ErrKeyLocation.WithHint("%v; choose a persistent location for the new key file", err)
	}
	return nil
}
