package datadir

import (
	"cmp"
	"errors"
	"io/fs"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/replica"
)

// ErrHalfFilled means that a restore or import into the directory did not complete.
var ErrHalfFilled = fault.New(fault.Conflict, "a restore or an import into this data directory was interrupted")

func (d *Dir) exists(elem ...string) (bool, error) {
	_, err := d.env.FS.Stat(d.Path(elem...))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// checkFilling rejects a partially populated directory. For a restore or import, checkFilling
// instead marks the directory before anything else is written, and removes the remains of any
// previous attempt. A member that was moving to another cluster resumes automatically.
func (d *Dir) checkFilling(fill bool) error {
	marked, err := d.exists(layout.Filling)
	former := false
	if err == nil && !marked {
		former, err = d.exists(layout.Sealed, layout.LegacyFilling)
	}
	if err == nil && marked && !fill {
		d.renewed, err = d.exists(layout.Sealed, layout.Next)
	}
	switch {
	case err != nil:
		return err
	case d.renewed:
		return nil
	case (marked || former) && !fill:
		return ErrHalfFilled.WithHint("run `holdfast restore` or `holdfast import` again on %s, or choose another directory to start an empty cluster", d.dir)
	case !fill:
		return nil
	}
	if !marked && !former {
		if member, err := replica.Exists(d.env.FS, d.dir); err != nil || member || d.HasAuditRecord() {
			return err // an existing member must not be modified
		}
	}
	if !marked {
		if err := d.markFilling(); err != nil {
			return err
		}
	}
	return d.clear()
}

// Renewed reports whether Renew has been called, possibly before a crash, and the new member is
// still incomplete.
func (d *Dir) Renewed() bool { return d.renewed }

// Renew removes the member from the directory so that another member can be created in it. The
// caller must call Filled after creating the new member, and must call Renew again after a crash.
// Renew keeps the keyring, the audit log, which the new member continues, and the file that
// describes the new member.
func (d *Dir) Renew() error {
	if !d.renewed {
		if err := d.markFilling(); err != nil {
			return err
		}
		d.renewed = true
	}
	names, err := d.env.FS.List(d.Path(layout.Sealed))
	if err != nil {
		return err
	}
	for _, name := range names {
		if name != layout.Next {
			if err := d.env.FS.RemoveAll(d.Path(layout.Sealed, name)); err != nil {
				return err
			}
		}
	}
	if err := errors.Join(d.Sync(layout.Sealed), d.clear(layout.Sealed, layout.Audit)); err != nil {
		return err
	}
	d.fresh = true
	return nil
}

func (d *Dir) markFilling() error {
	f, err := d.env.FS.Create(d.Path(layout.Filling), "")
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close(), d.Sync())
}

// clear removes a member's files, except those named in keep. The method also keeps the keyring,
// which is always complete and may contain a recovery code.
func (d *Dir) clear(keep ...string) error {
	names, err := d.env.FS.List(d.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		if f := layout.Lookup(name); f.Encrypted && f.Restore != layout.Keep && !slices.Contains(keep, name) {
			if err := d.env.FS.RemoveAll(d.Path(name)); err != nil {
				return err
			}
		}
	}
	return d.Sync()
}

// Filled marks the directory as fully populated, which allows a member to start in it.
func (d *Dir) Filled() error {
	if err := d.env.FS.Remove(d.Path(layout.Filling)); err != nil {
		return err
	}
	d.renewed = false
	return d.Sync()
}

// Sync syncs the entries of the directory, or of a subdirectory, to disk.
func (d *Dir) Sync(elem ...string) error { return seal.SyncDir(d.env.FS, d.Path(elem...)) }

// Attempt calls create, which creates a member in the open, empty directory. If create fails or
// the process crashes before the member exists, the keys and the data that it stored are removed.
func (d *Dir) Attempt(create func() error) error {
	if err := d.endAttempt(); err != nil {
		return err
	}
	names, err := d.env.FS.List(d.Path(layout.Sealed))
	if err == nil {
		err = d.StoreJSON(layout.BeforeRestore, names)
	}
	if err != nil {
		return err
	}
	return cmp.Or(create(), d.endAttempt())
}

func (d *Dir) endAttempt() error {
	var before []string
	if ok, err := d.LoadJSON(layout.BeforeRestore, &before); !ok {
		return err
	}
	member, err1 := replica.Exists(d.env.FS, d.dir)
	names, err2 := d.env.FS.List(d.Path(layout.Sealed))
	if err := cmp.Or(err1, err2); err != nil {
		return err
	}
	if !member {
		err := d.clear(layout.Sealed, layout.Audit, layout.Creating)
		for _, name := range names {
			if name != layout.BeforeRestore && !slices.Contains(before, name) {
				err = errors.Join(err, d.Remove(name))
			}
		}
		if err != nil {
			return err
		}
	}
	return d.Remove(layout.BeforeRestore)
}
