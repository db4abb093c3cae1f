package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/store/replica"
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
	staging := d.Path(layout.Moving + ".tmp")
	if err := errors.Join(os.RemoveAll(staging), d.copySealed(filepath.Join(staging, layout.Sealed)), fsync.Dir(staging)); err != nil {
		return adviseAccess(err, d.dir)
	}
	if err := os.Rename(staging, d.Path(layout.Moving)); err != nil {
		return err
	}
	aside, err := moveAside(userfile.WithoutLinks(d.dir), now)
	if err != nil {
		return err
	}
	d.fresh = true
	_ = os.Remove(filepath.Join(aside, layout.Log, "next.zero")) // just preallocated space; may not exist
	copies, size := countSetAside(aside)
	d.env.Log.Warn("this member's previous data was set aside and will not be deleted automatically", "path", aside, "copies", copies, "bytes", size,
		"hint", "once the cluster is healthy, remove the copies ("+filepath.Join(filepath.Dir(aside), "*"+layout.Aside+"*")+") to free the space")
	return nil
}

// keepsSealed reports whether the move in dir was started by SetAsideMember.
func keepsSealed(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, layout.Moving, layout.Sealed))
	return err == nil
}

// forgetMember removes the small files that a Consul server does not share with its next member.
func forgetMember(dir string) error {
	for _, name := range layout.With(layout.Move, layout.Sealed) {
		if err := os.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return fsync.Dir(filepath.Join(dir, layout.Sealed))
}

func (d *Dir) copySealed(to string) error {
	if err := os.MkdirAll(to, 0o700); err != nil {
		return err
	}
	names, err := ownFS{d.env.FS, d.dir}.List(d.Path(layout.Sealed))
	if err != nil {
		return err
	}
	for _, name := range names {
		// The agent may remove one of its files concurrently.
		if err := copyFile(d.Path(layout.Sealed), to, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// countSetAside returns the number and total size of the copies whose names differ from aside only
// in the timestamp. The figures are only logged, so unreadable files are skipped.
func countSetAside(aside string) (copies int, size int64) {
	parent, name := filepath.Split(aside)
	prefix := name[:strings.LastIndex(name, layout.Aside)+len(layout.Aside)]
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
