package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Files in SealedFiles without which a member cannot start.
const (
	MemberName   = "member"   // identifies the directory's member
	IdentityName = "identity" // the certificates of `holdfast server`
	SecretName   = "secret"   // the cluster secrets of `holdfast server`
)

// SetAsideMember is like Dir.SetAside, but for a directory that outlives its member, such as a
// Consul agent's. The small encrypted files are copied instead of moved, and remain in use.
// SetAsideMember does nothing if the directory has no member.
func (d *Dir) SetAsideMember(now time.Time) error {
	if member, err := replica.Exists(d.env.FS, d.dir); err != nil || !member {
		return err
	}
	defer d.keys.pause()()
	// Stage the copy under a temporary name, so that a resumed move never sees an incomplete copy.
	staging := d.Path(movingName + ".tmp")
	if err := errors.Join(os.RemoveAll(staging), d.copySealed(filepath.Join(staging, SealedFiles)), fsync.Dir(staging)); err != nil {
		return adviseAccess(err, d.dir)
	}
	if err := os.Rename(staging, d.Path(movingName)); err != nil {
		return err
	}
	aside, err := moveAside(userfile.WithoutLinks(d.dir), now)
	if err != nil {
		return err
	}
	d.fresh = true
	_ = os.Remove(filepath.Join(aside, "log", "next.zero")) // just preallocated space; may not exist
	copies, size := countSetAside(aside)
	d.env.Log.Warn("this member's previous data was set aside and will not be deleted automatically", "path", aside, "copies", copies, "bytes", size,
		"hint", "once the cluster is healthy, remove the copies ("+filepath.Join(filepath.Dir(aside), "*"+asidePrefix+"*")+") to free the space")
	return nil
}

// Sync syncs the entries of a subdirectory to disk.
func (d *Dir) Sync(name string) error { return d.sync(name) }

// keepsSealed reports whether the move in dir was started by SetAsideMember.
func keepsSealed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, movingName, SealedFiles))
	return err == nil
}

// forgetMember removes the only file in SealedFiles that is specific to the member.
func forgetMember(dir string) error {
	if err := os.Remove(filepath.Join(dir, SealedFiles, MemberName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return fsync.Dir(filepath.Join(dir, SealedFiles))
}

func (d *Dir) copySealed(to string) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	names, err := ownFS{d.env.FS, d.dir}.List(d.Path(SealedFiles))
	if err != nil {
		return err
	}
	for _, name := range names {
		// The agent may remove one of its files concurrently.
		if err := copyFile(d.Path(SealedFiles), to, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// countSetAside returns the number and total size of the copies whose names differ from aside only
// in the timestamp. The figures are only logged, so unreadable files are skipped.
func countSetAside(aside string) (copies int, size int64) {
	parent, name := filepath.Split(aside)
	prefix := name[:strings.LastIndex(name, asidePrefix)+len(asidePrefix)]
	entries, _ := os.ReadDir(parent)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), prefix) {
			continue
		}
		copies++
		_ = filepath.Walk(filepath.Join(parent, e.Name()), func(_ string, info fs.FileInfo, err error) error {
			if err == nil && info.Mode().IsRegular() {
				size += info.Size()
			}
			return nil
		})
	}
	return copies, size
}
