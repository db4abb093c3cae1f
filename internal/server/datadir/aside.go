package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/seal"
)

var errReserved = fault.New(fault.Conflict, "cannot create an empty cluster in a data directory that is reserved for existing data")

// IsSetAside reports whether dir has a name of the form that SetAside uses.
func IsSetAside(dir string) bool {
	name := filepath.Base(dir)
	return strings.HasPrefix(name, layout.Aside) || strings.Contains(name, "."+layout.Aside)
}

// SetAside moves the member or standby in dir to DIR.replaced-TIME and returns that path. The data
// is moved to DIR/replaced-TIME instead if dir is a mount point, if its parent is not writable, or
// if it contains other files such as the KEK.
//
// Nothing is deleted. Both directories keep the keyring, so the same keys and recovery codes unlock
// both directories. Afterwards dir is reserved; see Dir.Reserve.
func SetAside(dir string, now time.Time) (aside string, err error) {
	if dir, err = filepath.Abs(dir); err != nil {
		return "", err
	}
	lock, err := vfs.Default.Lock(filepath.Join(dir, layout.Lock))
	if err != nil {
		return "", lockError(err, dir)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	return moveAside(userfile.WithoutLinks(dir), now)
}

// SetAside is like the package-level SetAside, but for an open directory. Its log and state must be
// closed. Afterwards, Fresh returns true.
func (d *Dir) SetAside(now time.Time) (aside string, err error) {
	if err := errors.Join(d.refuseMove(), d.CheckInPlace()); err != nil {
		return "", err
	}
	defer d.keys.pause()()
	if aside, err = moveAside(userfile.WithoutLinks(d.dir), now); err != nil {
		return aside, err
	}
	d.fresh = true
	return aside, errors.Join(os.Mkdir(d.Path(layout.Sealed), 0o700), d.Sync())
}

// moveAside starts or continues the move. The caller holds the lock.
func moveAside(dir string, now time.Time) (string, error) {
	moving := filepath.Join(dir, layout.Moving)
	if err := reserve(vfs.Default, dir); err != nil {
		return "", adviseAccess(err, dir)
	}
	if err := os.MkdirAll(moving, 0o700); err != nil {
		return "", adviseAccess(err, dir)
	}
	names, err := vfs.Default.List(dir)
	if err = errors.Join(err, fsync.Dir(dir)); err != nil {
		return "", err
	}
	var moved []string
	shared := false // the directory also has unrelated files
	for _, name := range slices.Sorted(slices.Values(names)) {
		switch how := layout.Lookup(name).SetAside; {
		case how == layout.Stay, how == layout.Copy:
		case how == layout.Pin:
			shared = true
		case how == layout.Share && keepsSealed(dir):
			if err := forgetMember(dir); err != nil {
				return "", err
			}
		default:
			if err := os.Rename(filepath.Join(dir, name), filepath.Join(moving, name)); err != nil {
				return "", errors.Join(errUnmovable(err, dir, name), moveBack(dir, moved))
			}
			moved = append(moved, name)
		}
	}
	for _, name := range layout.With(layout.Copy, ".") {
		err = errors.Join(err, copyFile(dir, moving, name))
	}
	if err := errors.Join(err, fsync.Dir(dir)); err != nil {
		return "", err
	}
	stamp := layout.Aside + timeStamp(now)
	aside := unusedPath(dir + "." + stamp)
	if shared || os.Rename(moving, aside) != nil {
		aside = unusedPath(filepath.Join(dir, stamp))
		if err := os.Rename(moving, aside); err != nil {
			return "", err
		}
	}
	return aside, errors.Join(fsync.Dir(filepath.Dir(aside)), fsync.Dir(dir))
}

func errUnmovable(err error, dir, name string) error {
	return fault.Advise(err, fault.New(fault.Conflict, "cannot move the previous data aside").
		WithHint("%s cannot be renamed, possibly because it is a mount point. Use an empty directory instead of %s", filepath.Join(dir, name), dir))
}

// moveBack undoes a move that cannot be finished.
func moveBack(dir string, names []string) error {
	for _, name := range names {
		if err := os.Rename(filepath.Join(dir, layout.Moving, name), filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	return errors.Join(os.Remove(filepath.Join(dir, layout.Moving)), fsync.Dir(dir))
}

// finishAside finishes a move that was interrupted by a crash.
func (d *Dir) finishAside() error {
	info, err := d.env.FS.Stat(d.Path(layout.Moving))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := d.refuseMove(); err != nil {
		return err
	}
	aside, err := moveAside(userfile.WithoutLinks(d.dir), info.ModTime())
	if err == nil {
		d.env.Log.Warn("finished an interrupted move of the previous data", "path", aside)
	}
	return err
}

// Reserve records that the directory is about to receive existing data. From then on, even after a
// crash, RefuseReserved fails until the directory has a member.
func (d *Dir) Reserve() error { return reserve(d.env.FS, d.dir) }

func reserve(fsys vfs.FS, dir string) error {
	f, err := fsys.Create(fsys.PathJoin(dir, layout.Reserved), "")
	if err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return seal.SyncDir(fsys, dir)
}

// RefuseReserved returns an error if the directory is reserved. Call RefuseReserved before creating
// an empty cluster. The instead argument is a hint that tells the operator how to populate the
// directory.
func (d *Dir) RefuseReserved(instead string) error {
	if reserved, err := d.exists(layout.Reserved); err != nil || !reserved {
		return err
	}
	return errReserved.WithHint("%s. To create an empty cluster, remove the file %s", instead, d.Path(layout.Reserved))
}

// Release removes the reservation once the directory has a member.
func (d *Dir) Release() error {
	if reserved, err := d.exists(layout.Reserved); err != nil || !reserved {
		return err
	}
	return errors.Join(d.env.FS.Remove(d.Path(layout.Reserved)), d.Sync())
}

func timeStamp(t time.Time) string { return t.UTC().Format("20060102T150405Z") }

func unusedPath(path string) string {
	for i, try := 2, path; ; i++ {
		if _, err := os.Lstat(try); err != nil {
			return try
		}
		try = fmt.Sprintf("%s-%d", path, i)
	}
}

// copyFile copies a small file from one directory to another and syncs it.
func copyFile(from, to, name string) error {
	data, err := os.ReadFile(filepath.Join(from, name))
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(to, name), data, 0o600)
}

// setAsideWithLocalKey returns the set-aside copies of the directory that open without a provider
// or a recovery code.
func (d *Dir) setAsideWithLocalKey() []string {
	dir := escapeGlob(userfile.WithoutLinks(d.dir))
	beside, _ := filepath.Glob(dir + "." + layout.Aside + "*") // the patterns are well formed
	inside, _ := filepath.Glob(filepath.Join(dir, layout.Aside+"*"))
	return slices.DeleteFunc(append(beside, inside...), func(path string) bool {
		slots, _ := seal.ReadSlots(d.base, path) // an unreadable keyring opens nothing
		return !slices.ContainsFunc(slots, isLocalKey)
	})
}
