package datadir

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/layout"
)

// A directory of etcd gets the first suffix at the import, and the second before its deletion.
const (
	retiredSuffix  = ".imported-"
	deletingSuffix = ".deleting-"
)

// stampPattern matches what timeStamp and unusedPath append to those suffixes.
var stampPattern = regexp.MustCompile(`^\d{8}T\d{6}Z(-\d+)?$`)

// importsEtcd reports whether a start with this configuration imports etcd's files.
func importsEtcd(c *config.Config) bool { return c.Mode == config.ModeEtcd && !c.Bootstrap.Restore }

// hasEtcd reports whether the directory has a member/ subdirectory that contains data. Installers
// may create an empty member/.
func (d *Dir) hasEtcd() bool {
	for _, name := range []string{"snap", "wal"} {
		if names, err := d.env.FS.List(d.Path(layout.Etcd, name)); len(names) > 0 || errors.Is(err, fs.ErrPermission) {
			return true
		}
	}
	return false
}

// EtcdFiles describes etcd's member/ subdirectory in a data directory.
type EtcdFiles struct {
	Path string
	// Fingerprint stays the same when the files are copied, and changes when etcd runs on them.
	Fingerprint string
	// Made is when the directory was last written. Placed is when the directory was last moved or
	// touched.
	Made, Placed time.Time
}

// EtcdFiles describes etcd's member/ subdirectory. EtcdFiles returns nil if the subdirectory does
// not exist or contains no data.
func (d *Dir) EtcdFiles() (*EtcdFiles, error) {
	if !d.hasEtcd() {
		return nil, nil
	}
	f := &EtcdFiles{Path: d.Path(layout.Etcd)}
	info, err := os.Lstat(f.Path)
	if err != nil {
		return nil, err
	}
	f.Made, f.Placed = info.ModTime(), changeTime(f.Path)
	h := sha256.New()
	if db, err := os.Open(filepath.Join(f.Path, "snap", "db")); err == nil { // the import reports any error in opening it
		const metaPages = 128 << 10 // two pages of at most 64 KiB, which hold the transaction IDs
		_, err = io.Copy(h, io.LimitReader(db, metaPages))
		if err = errors.Join(err, db.Close()); err != nil {
			return nil, err
		}
	}
	f.Fingerprint = hex.EncodeToString(h.Sum(nil))
	return f, nil
}

// LastRun returns when the directory's member was last opened, by any version, and when the member
// last wrote to its log. Both times are zero if there is no member.
func (d *Dir) LastRun() (opened, wrote time.Time) {
	if info, err := d.env.FS.Stat(d.Path(layout.Current)); err == nil {
		opened = info.ModTime()
	}
	names, _ := d.env.FS.List(d.Path(layout.Log)) // errors are reported when the log is opened
	for _, name := range names {
		if info, err := d.env.FS.Stat(d.Path(layout.Log, name)); err == nil && strings.HasSuffix(name, ".seg") && info.ModTime().After(wrote) {
			wrote = info.ModTime()
		}
	}
	return opened, wrote
}

// RetireEtcd renames etcd's files, including the write-ahead log in walDir, so that neither etcd
// nor Holdfast starts from them again. It is safe to call RetireEtcd again after a crash.
func (d *Dir) RetireEtcd(walDir string, now time.Time) error {
	member := d.Path(layout.Etcd)
	if walDir != "" && !Within(member, walDir) {
		if err := retire(walDir, Within(walDir, d.dir), now); err != nil {
			return err
		}
	}
	return retire(member, false, now)
}

// retire renames path to PATH.imported-TIME. If stay is set or the rename fails, as it does for a
// mount point, etcd's files are moved to PATH/member.imported-TIME instead.
func retire(path string, stay bool, now time.Time) error {
	if !stay {
		switch err := os.Rename(path, unusedPath(path+retiredSuffix+timeStamp(now))); {
		case err == nil:
			return fsync.Dir(filepath.Dir(path))
		case errors.Is(err, fs.ErrNotExist):
			return nil
		}
	}
	files, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	to := unusedPath(filepath.Join(path, layout.Imported+timeStamp(now)))
	for i := len(files) - 1; i >= 0; i-- { // move snap last, since it provides the fingerprint
		name := files[i].Name()
		if name != "snap" && name != "wal" && filepath.Ext(name) != ".wal" {
			continue
		}
		if err := errors.Join(os.MkdirAll(to, 0o700), os.Rename(filepath.Join(path, name), filepath.Join(to, name))); err != nil {
			return fmt.Errorf("renaming etcd's files: %w", err)
		}
	}
	return fsync.Dir(path)
}
