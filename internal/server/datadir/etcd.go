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
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
)

const (
	etcdName      = "member" // etcd keeps everything below it
	retiredSuffix = ".imported-"
	retiredPrefix = etcdName + retiredSuffix
)

// importsEtcd reports whether the command with this configuration starts on etcd's files.
func importsEtcd(c *config.Config) bool { return c.Mode == config.ModeEtcd && !c.Bootstrap.Restore }

// hasEtcd reports whether the directory has a member/ with data. Installers create an empty one.
func (d *Dir) hasEtcd() bool {
	for _, name := range []string{"snap", "wal"} {
		if names, err := d.env.FS.List(d.Path(etcdName, name)); len(names) > 0 || errors.Is(err, fs.ErrPermission) {
			return true
		}
	}
	return false
}

// EtcdFiles describes etcd's member/ in a data directory.
type EtcdFiles struct {
	Path string
	// Fingerprint stays the same when the files are copied, and changes when etcd runs on them.
	Fingerprint string
	// Made is when the directory was written, Placed when it was last moved or touched.
	Made, Placed time.Time
}

// EtcdFiles returns nil if the directory has no member/ with data.
func (d *Dir) EtcdFiles() (*EtcdFiles, error) {
	if !d.hasEtcd() {
		return nil, nil
	}
	f := &EtcdFiles{Path: d.Path(etcdName)}
	info, err := os.Lstat(f.Path)
	if err != nil {
		return nil, err
	}
	f.Made, f.Placed = info.ModTime(), changeTime(f.Path)
	h := sha256.New()
	if db, err := os.Open(filepath.Join(f.Path, "snap", "db")); err == nil { // the import says why it cannot be opened
		const metaPages = 128 << 10 // they number the transactions, and have at most 64 KiB each
		_, err = io.Copy(h, io.LimitReader(db, metaPages))
		if err = errors.Join(err, db.Close()); err != nil {
			return nil, err
		}
	}
	f.Fingerprint = hex.EncodeToString(h.Sum(nil))
	return f, nil
}

// LastRun returns when the member in the directory was last opened, by any version, and when it last
// wrote to its log. Both are zero if there is no member.
func (d *Dir) LastRun() (opened, wrote time.Time) {
	if info, err := d.env.FS.Stat(d.Path("CURRENT")); err == nil {
		opened = info.ModTime()
	}
	names, _ := d.env.FS.List(d.Path("log")) // opening the log reports what is wrong with it
	for _, name := range names {
		if info, err := d.env.FS.Stat(d.Path("log", name)); err == nil && strings.HasSuffix(name, ".seg") && info.ModTime().After(wrote) {
			wrote = info.ModTime()
		}
	}
	return opened, wrote
}

// RetireEtcd renames etcd's files, so that neither etcd nor Holdfast starts on them again. walDir is
// where the write-ahead log is. After a crash it can be called again.
func (d *Dir) RetireEtcd(walDir string, now time.Time) error {
	member := d.Path(etcdName)
	if walDir != "" && !Within(member, walDir) {
		if err := retire(walDir, Within(walDir, d.dir), now); err != nil {
			return err
		}
	}
	return retire(member, false, now)
}

// retire renames path to PATH.imported-TIME. If that is impossible, as for a mount point, or stay is
// set, etcd's files move to PATH/member.imported-TIME.
func retire(path string, stay bool, now time.Time) error {
	if !stay {
		switch err := os.Rename(path, unusedPath(path+retiredSuffix+timeStamp(now))); {
		case err == nil:
			return syncDir(filepath.Dir(path))
		case errors.Is(err, fs.ErrNotExist):
			return nil
		}
	}
	files, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	to := unusedPath(filepath.Join(path, retiredPrefix+timeStamp(now)))
	for i := len(files) - 1; i >= 0; i-- { // snap is the last one: it has the fingerprint
		name := files[i].Name()
		if name != "snap" && name != "wal" && filepath.Ext(name) != ".wal" {
			continue
		}
		if err := errors.Join(os.MkdirAll(to, 0o700), os.Rename(filepath.Join(path, name), filepath.Join(to, name))); err != nil {
			return fmt.Errorf("rename etcd's files: %w", err)
		}
	}
	return syncDir(path)
}

// RetiredEtcd lists what RetireEtcd has renamed and nobody has removed. For a symbolic link it lists
// the target too.
func (d *Dir) RetiredEtcd(walDir string) (paths []string) {
	places := []string{d.Path(etcdName)}
	if walDir != "" && !Within(places[0], walDir) {
		places = append(places, walDir)
	}
	for _, place := range places {
		for _, prefix := range []string{place + retiredSuffix, filepath.Join(place, retiredPrefix)} {
			found, _ := filepath.Glob(globbed(prefix) + "*") // the pattern is well formed
			for _, path := range found {
				paths = append(paths, path)
				if info, err := os.Lstat(path); err == nil && info.Mode()&fs.ModeSymlink != 0 {
					paths = append(paths, resolved(path))
				}
			}
		}
	}
	return paths
}
