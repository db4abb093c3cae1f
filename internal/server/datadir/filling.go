package datadir

import (
	"errors"
	"io/fs"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/replica"
)

const (
	// fillingName is a file that exists while a restore or an import fills the directory. Without it a member could start on a part of the
	// data, or with none, after the command was killed.
	fillingName = "FILLING"
	// formerFillingName is what earlier builds made, below SealedFiles.
	formerFillingName = "filling"
)

// ErrHalfFilled means that a restore or an import into the directory has not ended.
var ErrHalfFilled = fault.New(fault.Conflict, "a restore or an import into this data directory was interrupted")

func (d *Dir) exists(elem ...string) (bool, error) {
	_, err := d.env.FS.Stat(d.Path(elem...))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// judgeFilling refuses a directory that was filled only in part. A command that fills one removes what the former attempt has left, and
// marks the directory before anything else is written there. A member that was becoming one of another cluster goes on by itself.
func (d *Dir) judgeFilling(fill bool) error {
	marked, err := d.exists(fillingName)
	former := false
	if err == nil && !marked {
		former, err = d.exists(SealedFiles, formerFillingName)
	}
	if err == nil && marked && !fill {
		d.renewed, err = d.exists(SealedFiles, NextName)
	}
	switch {
	case err != nil:
		return err
	case d.renewed:
		return nil
	case (marked || former) && !fill:
		return ErrHalfFilled.WithHint("run `holdfast restore` or `holdfast import` again on %s; to begin with an empty cluster, name another directory", d.dir)
	case !fill:
		return nil
	}
	if !marked && !former {
		if member, err := replica.Exists(d.env.FS, d.dir); err != nil || member || d.HasAuditRecord() {
			return err // nothing may be written here
		}
	}
	if !marked {
		if err := d.markFilling(); err != nil {
			return err
		}
	}
	return d.clear()
}

// Renewed reports whether Renew was called, now or before a crash, and the new member is not complete.
func (d *Dir) Renewed() bool { return d.renewed }

// Renew removes the member from the directory, so that another one can be made there; Filled ends that. The keyring stays, the audit record,
// which goes on, and the file that says what the new member is. After a crash Renew has to be called again.
func (d *Dir) Renew() error {
	if !d.renewed {
		if err := d.markFilling(); err != nil {
			return err
		}
		d.renewed = true
	}
	names, err := d.env.FS.List(d.Path(SealedFiles))
	if err != nil {
		return err
	}
	for _, name := range names {
		if name != NextName {
			if err := d.env.FS.RemoveAll(d.Path(SealedFiles, name)); err != nil {
				return err
			}
		}
	}
	if err := errors.Join(d.sync(SealedFiles), d.clear(SealedFiles, auditName)); err != nil {
		return err
	}
	d.fresh = true
	return nil
}

func (d *Dir) markFilling() error {
	f, err := d.env.FS.Create(d.Path(fillingName), "")
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close(), d.sync())
}

// clear removes the parts of a member, except those in keep. The keyring stays: it is whole, and may have a recovery code.
func (d *Dir) clear(keep ...string) error {
	names, err := d.env.FS.List(d.dir)
	if err != nil {
		return err
	}
	for _, name := range names {
		switch {
		case slices.Contains(keep, name):
		case name == SealedFiles, name == auditName, name == "log", strings.HasPrefix(name, "CURRENT"), name == "CREATING", stateName.MatchString(name):
			if err := d.env.FS.RemoveAll(d.Path(name)); err != nil {
				return err
			}
		}
	}
	return d.sync()
}

// Filled says that the directory has everything that it was to be filled with: a member may start there from now on.
func (d *Dir) Filled() error {
	if err := d.env.FS.Remove(d.Path(fillingName)); err != nil {
		return err
	}
	d.renewed = false
	return d.sync()
}

// sync makes the names in the directory, or in one below it, durable.
func (d *Dir) sync(elem ...string) error {
	dir, err := d.env.FS.OpenDir(d.Path(elem...))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
