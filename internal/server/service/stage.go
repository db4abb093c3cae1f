package service

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/fsync"
)

// Stage is a data directory that root prepares for the unit, next to the current data directory.
//
// The unit's user owns the parent directory and could redirect root's writes by renaming entries in
// it. The new data is therefore placed in a directory that only root can enter, and is accessed
// through a file descriptor for that directory.
type Stage struct {
	// Dir is the path to write the new data to. The path is valid only in this process.
	Dir string
	// Credentials is a similar directory for the client certificate of a standby.
	Credentials string

	unit    *Unit
	target  string   // the unit's data directory
	parent  *os.File // the parent directory of target
	private *os.File
	stamp   string
}

var errDataDir = fault.New(fault.Conflict, "the data directory of "+Name+" cannot be replaced")

// Stage creates an empty data directory that can replace dataDir. Close removes the staged
// directory.
func (u *Unit) Stage(dataDir string) (*Stage, error) {
	target, err := filepath.EvalSymlinks(dataDir)
	if errors.Is(err, fs.ErrNotExist) && !exists(dataDir) {
		target = dataDir
	} else if err != nil {
		return nil, errDataDir.WithHint("%v: mount or create the directory first", err)
	}
	s := &Stage{unit: u, target: target}
	if s.parent, err = os.Open(filepath.Dir(target) + "/"); err != nil {
		return nil, err
	}
	if err = s.replaceable(dataDir); err == nil {
		err = s.createPrivate()
	}
	if err != nil {
		return nil, errors.Join(err, s.parent.Close())
	}
	s.Dir, s.Credentials = pathViaFD(s.private, "data"), pathViaFD(s.private, "credentials")
	if err := errors.Join(os.Mkdir(s.Dir, 0o700), os.Mkdir(s.Credentials, 0o700)); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	now := u.host.Now().UTC().Format("20060102T150405Z")
	s.stamp = now
	for n := 2; exists(s.named("replaced")) || exists(s.named("failed")) || exists(s.CredentialsTarget()); n++ {
		s.stamp = now + "-" + strconv.Itoa(n)
	}
	return s, nil
}

// replaceable returns an error unless the directory that dataDir resolves to can be renamed.
func (s *Stage) replaceable(dataDir string) error {
	info, err := os.Lstat(s.pinned(s.target))
	if errors.Is(err, fs.ErrNotExist) && s.target == dataDir {
		return nil
	}
	if err != nil {
		return err
	}
	parent, err := s.parent.Stat()
	switch {
	case err != nil:
		return err
	case s.target != dataDir && owner(info) != s.unit.uid:
		return errDataDir.WithHint("%s resolves to %s, which is not owned by the unit's user", dataDir, s.target)
	case device(info) != device(parent), dataDir == s.unit.home:
		return errDataDir.WithHint("%[1]s is a mount point or a home directory, which cannot be renamed: set data-dir to %[1]s/data in the configuration", dataDir)
	}
	return nil
}

func (s *Stage) createPrivate() (err error) {
	if err := os.RemoveAll(s.privateName()); err != nil { // left behind by a killed command
		return err
	}
	if err := os.Mkdir(s.privateName(), 0o700); err != nil {
		return err
	}
	s.private, err = openPrivate(s.privateName())
	return err
}

// pinned returns a path to the data directory, or to a sibling of it, that cannot be redirected by
// a symbolic link created later.
func (s *Stage) pinned(path string) string { return pathViaFD(s.parent, filepath.Base(path)) }

// rename renames the data directory or a sibling of it.
func (s *Stage) rename(from, to string) error { return os.Rename(s.pinned(from), s.pinned(to)) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

func (s *Stage) privateName() string      { return s.pinned(s.target + ".preparing") }
func (s *Stage) named(what string) string { return s.target + "." + what + "-" + s.stamp }

// CredentialsTarget returns where Commit puts the files in Credentials. The returned directory is
// writable by the unit.
func (s *Stage) CredentialsTarget() string { return filepath.Join(s.unit.home, "standby-"+s.stamp) }

// Close removes any staged files that were not committed.
func (s *Stage) Close() error {
	return errors.Join(os.RemoveAll(s.Dir), os.RemoveAll(s.Credentials), s.private.Close(), os.Remove(s.privateName()), s.parent.Close())
}

// installCredentials copies the files in Credentials. The target can be on another file system.
func (s *Stage) installCredentials() (err error) {
	files, err := os.ReadDir(s.Credentials)
	if err != nil || len(files) == 0 {
		return err
	}
	if err := os.Mkdir(s.CredentialsTarget(), 0o700); err != nil {
		return err
	}
	d, err := openPrivate(s.CredentialsTarget())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close()) }()
	for _, f := range files {
		content, err := os.ReadFile(filepath.Join(s.Credentials, f.Name()))
		if err != nil {
			return err
		}
		path := pathViaFD(d, f.Name())
		if err := os.WriteFile(path, content, 0o600); err != nil {
			return err
		}
		if err := s.chownAndSync(path); err != nil {
			return err
		}
	}
	return errors.Join(d.Chown(s.unit.uid, s.unit.gid), d.Sync(), fsync.Dir(s.unit.home))
}

// pathViaFD returns a path to name in dir that remains valid if dir is renamed.
func pathViaFD(dir *os.File, name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", dir.Fd(), name)
}

// chownAndSync makes the unit's user the owner of a file or directory, and syncs it.
func (s *Stage) chownAndSync(path string) error {
	return errors.Join(os.Lchown(path, s.unit.uid, s.unit.gid), fsync.Dir(path)) // also works for a file
}

// Commit stops the unit, replaces its data directory with the staged directory, and starts the
// unit. Commit returns the new path of the previous directory, or "" if there was none. Commit
// returns ErrStillStarting if the new data is in place but ctx was canceled before the unit became
// ready.
func (s *Stage) Commit(ctx context.Context, once Once) (previous string, err error) {
	err = filepath.WalkDir(s.Dir, func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return s.chownAndSync(path)
	})
	if err != nil {
		return "", err
	}
	var placed, contextsAside bool
	change := func() error {
		if err := s.installCredentials(); err != nil {
			return err
		}
		if exists(s.pinned(s.target)) {
			if err := s.rename(s.target, s.named("replaced")); err != nil {
				return err
			}
			previous = s.named("replaced")
		}
		if err := os.Rename(s.Dir, s.pinned(s.target)); err != nil {
			return err
		}
		placed = true
		// Move the contexts file aside, so that the new member makes its own context current.
		err := s.unit.renameContexts(contextsFile, contextsFile+".replaced-"+s.stamp)
		if contextsAside = err == nil; err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return s.parent.Sync()
	}
	undo := func() error {
		if placed {
			if err := s.rename(s.target, s.named("failed")); err != nil {
				return err
			}
		}
		if previous != "" {
			if err := s.rename(previous, s.target); err != nil {
				return err
			}
			previous = ""
		}
		if contextsAside {
			if err := s.unit.renameContexts(contextsFile+".replaced-"+s.stamp, contextsFile); err != nil {
				return err
			}
		}
		return s.parent.Sync()
	}
	err = s.unit.restart(ctx, once, change, undo)
	if exists(s.named("failed")) {
		err = fmt.Errorf("%w; the new directory is kept as %s", err, s.named("failed"))
	}
	return previous, err
}

// contextsFile is the path of the client contexts file, relative to a user's configuration
// directory.
const contextsFile = "holdfast/client.yaml"

// renameContexts renames a file in ConfigDir. renameContexts does not follow links that point
// outside the parent of ConfigDir.
func (u *Unit) renameContexts(from, to string) error {
	root, err := os.OpenRoot(filepath.Dir(u.ConfigDir))
	if err != nil {
		return err
	}
	dir := filepath.Base(u.ConfigDir)
	return errors.Join(root.Rename(filepath.Join(dir, from), filepath.Join(dir, to)), root.Close())
}
