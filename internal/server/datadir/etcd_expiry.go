package datadir

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/mounts"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// RetiredLifetime is how long a member must serve before it deletes the files that RetireEtcd has
// renamed. Until then, an admin can roll back to them.
const RetiredLifetime = 7 * 24 * time.Hour

// Retired manages the directories that RetireEtcd has renamed, in any release. It recognizes them
// by their place and their exact name. Its methods are safe for concurrent use.
type Retired struct {
	d      *Dir
	places []string // the original paths, beginning with member/
	mounts func() mounts.Table

	mu     sync.Mutex // leaf lock
	record retiredRecord
}

// retiredRecord is the content of layout.EtcdFiles.
type retiredRecord struct {
	Served map[string]time.Duration `json:"served,omitempty"` // by path
	Linked []string                 `json:"linked,omitempty"` // where deleted symbolic links led
	Owner  string                   `json:"owner,omitempty"`  // the data directory that may delete a --wal-dir
}

// RetiredDir is a renamed directory of etcd.
type RetiredDir struct {
	Path string
	Left time.Duration // the service that remains until its deletion
}

// Retired returns the renamed directories of etcd, whose write-ahead log was in any of walDirs.
func (d *Dir) Retired(walDirs ...string) *Retired {
	member := d.Path(layout.Etcd)
	r := &Retired{d: d, places: []string{member}, mounts: mounts.Read}
	for _, dir := range walDirs {
		abs, err := filepath.Abs(dir)
		if dir != "" && err == nil && !Within(member, abs) && !slices.Contains(r.places, abs) {
			r.places = append(r.places, abs)
		}
	}

	if _, err := d.LoadJSON(layout.EtcdFiles, &r.record); err != nil {
		d.env.Log.Warn("the time until etcd's files are deleted starts again", "error", err)
		r.record = retiredRecord{}
	}

	if d.isCopyOf(r.record.Owner) {
		r.places = r.places[:1] // The original decides when its --wal-dir is deleted.
	} else {
		r.record.Owner = d.dir
	}
	return r
}

// isCopyOf reports whether dir is still a data directory, and is not d under another path.
func (d *Dir) isCopyOf(dir string) bool {
	if dir == "" {
		return false
	}
	other, err := os.Stat(filepath.Join(dir, layout.Keyring))
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist) // The directory of another user may be unreadable.
	}
	own, err := os.Stat(d.Path(layout.Keyring))
	return err != nil || !os.SameFile(own, other)
}

// find returns the paths that consist of an original path, suffix and a time stamp.
func (r *Retired) find(suffix string) (paths []string) {
	for _, place := range r.places {
		for _, prefix := range []string{place + suffix, filepath.Join(place, layout.Etcd+suffix)} {
			found, _ := filepath.Glob(escapeGlob(prefix) + "*") // the pattern is well formed
			for _, path := range found {
				// An admin's copy, such as member.imported-TIME.bak, is not Holdfast's to delete.
				if stampPattern.MatchString(strings.TrimPrefix(path, prefix)) && !slices.Contains(paths, path) {
					paths = append(paths, path)
				}
			}
		}
	}
	return paths
}

// List returns the directories that await their deletion.
func (r *Retired) List() (dirs []RetiredDir) {
	paths := r.find(retiredSuffix)

	r.mu.Lock()
	defer r.mu.Unlock()
	for _, path := range paths {
		dirs = append(dirs, RetiredDir{Path: path, Left: max(RetiredLifetime-r.record.Served[path], 0)})
	}
	return dirs
}

// Unreachable returns the directories with etcd's files that only an admin can delete: those behind
// symbolic links, and what a deletion has left, such as a mounted volume or an admin's files.
func (r *Retired) Unreachable() []string {
	r.mu.Lock()
	targets := slices.Clone(r.record.Linked)
	r.mu.Unlock()

	for _, path := range r.find(retiredSuffix) {
		targets = append(targets, linkTargets(path)...)
	}
	targets = slices.DeleteFunc(targets, func(dir string) bool { return !hasEtcdFiles(dir) })
	slices.Sort(targets)
	return append(slices.Compact(targets), r.find(deletingSuffix)...)
}

// linkTargets returns the directories outside path to which path or etcd's subdirectories lead.
func linkTargets(path string) (targets []string) {
	for _, name := range []string{path, filepath.Join(path, "snap"), filepath.Join(path, "wal")} {
		if info, err := os.Lstat(name); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			targets = append(targets, userfile.WithoutLinks(name))
		}
	}
	return targets
}

// hasEtcdFiles reports whether dir contains etcd's database or write-ahead log.
func hasEtcdFiles(dir string) bool {
	return slices.ContainsFunc([]string{"db", "*.wal", "snap/db", "wal/*.wal"}, func(pattern string) bool {
		found, _ := filepath.Glob(filepath.Join(escapeGlob(dir), pattern)) // the pattern is well formed
		return len(found) > 0
	})
}

// Age records that the member has served for another period, deletes the directories whose time
// has come, and finishes any interrupted deletion. Only one goroutine may call Age.
func (r *Retired) Age(period time.Duration) error {
	if err := r.d.CheckInPlace(); err != nil {
		return err
	}
	r.mu.Lock()
	before := r.record
	r.mu.Unlock()

	// Each directory has its own time, because a restored snapshot adds another directory.
	next := retiredRecord{Served: map[string]time.Duration{}, Linked: slices.Clone(before.Linked), Owner: before.Owner}
	var due []string
	for _, path := range r.find(retiredSuffix) {
		next.Served[path] = before.Served[path] + period
		if period > 0 && next.Served[path] >= RetiredLifetime {
			due = append(due, path)
			next.Linked = append(next.Linked, linkTargets(path)...)
		}
	}
	slices.Sort(next.Linked)
	next.Linked = slices.Compact(next.Linked)

	r.mu.Lock()
	r.record = next
	r.mu.Unlock()
	var stored error // A full disk must not prevent the deletion.
	if !maps.Equal(next.Served, before.Served) {
		stored = r.d.StoreJSON(layout.EtcdFiles, next)
	}
	return errors.Join(stored, r.delete(due))
}

// delete first gives the directories another name, so that an interruption leaves no incomplete
// directory under a name that an admin would roll back to.
func (r *Retired) delete(paths []string) error {
	for _, path := range paths {
		i := strings.LastIndex(path, retiredSuffix)
		if err := os.Rename(path, path[:i]+deletingSuffix+path[i+len(retiredSuffix):]); err != nil {
			return err
		}
	}

	var failed error
	for _, path := range r.find(deletingSuffix) {
		remove := removeLogDir
		if strings.HasPrefix(filepath.Base(path), layout.Deleting) {
			remove = removeWithinVolume
		}

		parent := userfile.WithoutLinks(filepath.Dir(path))
		err := fsync.Dir(parent)
		if err == nil {
			err = remove(filepath.Join(parent, filepath.Base(path)), r.mounts())
		}
		if _, gone := os.Lstat(path); errors.Is(gone, fs.ErrNotExist) {
			r.d.env.Log.Info("deleted etcd's plaintext files after seven days of healthy service", "path", path)
		}
		failed = errors.Join(failed, err)
	}
	return failed
}

// removeLogDir deletes etcd's files in a former --wal-dir, and the directory if nothing else is in it.
// Unlike member/, that directory was chosen by an admin, who may keep other files there.
func removeLogDir(path string, table mounts.Table) error {
	info, err := os.Lstat(path)
	if err != nil || !info.IsDir() || table.Of(path).Point == path {
		return removeWithinVolume(path, table)
	}

	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(entries), isLogFile)
	if len(others) == 0 {
		return removeWithinVolume(path, table)
	}

	for _, entry := range entries {
		if isLogFile(entry) {
			err = errors.Join(err, removeWithinVolume(filepath.Join(path, entry.Name()), table))
		}
	}
	return err
}

// logFileName matches a segment of etcd's write-ahead log, the copy that a repair leaves, and a
// preallocated segment.
var logFileName = regexp.MustCompile(`^([0-9a-f-]+\.wal(\.broken)?|\d+\.tmp)$`)

func isLogFile(entry fs.DirEntry) bool {
	return !entry.IsDir() && logFileName.MatchString(entry.Name())
}

// removeWithinVolume is like os.RemoveAll, which follows no symbolic link, but also leaves whatever
// is mounted below path.
func removeWithinVolume(path string, table mounts.Table) error {
	if table.Of(path).Point == path {
		return nil
	}
	if !slices.ContainsFunc(table, func(m mounts.Mount) bool { return mounts.Below(path, m.Point) }) {
		return os.RemoveAll(path)
	}

	entries, err := os.ReadDir(path)
	for _, entry := range entries {
		err = errors.Join(err, removeWithinVolume(filepath.Join(path, entry.Name()), table))
	}
	return err
}
