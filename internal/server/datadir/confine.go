package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
)

// The user who owns a data directory can replace its files with links at any time. A command that
// root runs on the directory must not follow those links, or that user could make root overwrite
// any file on the host.

// ErrLink means that root has refused to follow a link in a data directory.
var ErrLink = fault.New(fault.Denied, "root does not follow links in a data directory")

var errOtherOwner = fault.New(fault.Denied, "the data directory belongs to another user")

func linkError(path string) error {
	return ErrLink.WithHint("%q is a link or a special file. If an admin created it, run the command as the directory's owner; otherwise that user may be compromised", path)
}

// Confine returns a file system that follows no links in dir if this process runs as root, and
// fsys otherwise.
func Confine(fsys vfs.FS, dir string) (vfs.FS, error) {
	if os.Geteuid() != 0 || Confined(fsys) {
		return fsys, nil
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	return confine(fsys, dir)
}

// Confined reports whether fsys follows no links. The contents of such a directory are untrusted,
// so the caller must not open paths that the directory names, or paths next to the directory.
func Confined(fsys vfs.FS) bool {
	_, ok := fsys.(interface{ followsNoLinks() })
	return ok
}

// confineShared is like Confine, but returns fsys if only root controls dir.
func confineShared(fsys vfs.FS, dir string) (vfs.FS, error) {
	dir, err := filepath.Abs(dir)
	if err != nil || controller(dir) == 0 {
		return fsys, err
	}
	return Confine(fsys, dir)
}

// controller returns the first user other than root who owns a directory on the absolute path, or 0.
func controller(path string) int {
	if parent := filepath.Dir(path); parent != path {
		if uid := controller(parent); uid != 0 {
			return uid
		}
	}
	return ownerOf(os.Stat(path))
}

// RefuseRoot returns an error if root is about to run or move the member or standby of another user.
func RefuseRoot(dir string) error {
	if uid := ownerOf(os.Lstat(filepath.Join(dir, layout.Keyring))); uid != 0 && os.Geteuid() == 0 {
		return errOtherOwner.WithHint("nothing was changed. Run the command as user %d, who owns %s", uid, dir)
	}
	return nil
}

// refuseMove returns an error if the directory is confined, because moveAside follows links.
func (d *Dir) refuseMove() error {
	if Confined(d.base) {
		return errOtherOwner.WithHint("data in %s must be moved aside first; start the member or standby as the directory's owner", d.dir)
	}
	return nil
}

// refuseLinkedKey returns an error if a default location of the KEK, which the directory's owner may
// control, is a link.
func (d *Dir) refuseLinkedKey(k Key) error {
	if info, err := os.Lstat(k.at); err == nil && Confined(d.base) && filepath.Dir(k.at) == filepath.Dir(d.dir) && !k.configured && info.Mode()&fs.ModeSymlink != 0 {
		return errors.Join(linkError(k.at), fs.ErrNotExist) // the search continues
	}
	return nil
}

// Peek opens the keyring of a data directory without locking it, so the member may be running. The
// caller must only read, and need not close the result.
func Peek(c *config.Config, env Env) (*Dir, error) {
	dir, err := filepath.Abs(c.DataDir)
	if err != nil {
		return nil, err
	}
	if env.FS, err = confineShared(env.FS, dir); err != nil {
		return nil, err
	}
	env.calls = new(providerCalls)
	d := &Dir{env: env, base: env.FS, dir: dir, space: diskspace.New(env.FS, dir)}
	places, err := d.kekLocations(c)
	if err != nil {
		return nil, err
	}
	return d, d.openRing(places)
}
