// Package datadir opens one data directory: its lock, its keyring with the key that opens it, and the small sealed files in it.
//
// Job: check the content of a directory before anything is written there, find or create the sealing key, read and write sealed files by
// name, and open the directory of a stopped member for inspection. Not its job: what the files mean.
//
// Invariants: nothing is created in a directory with unknown content. A new key is never created in a place that does not last as long as
// the data.
package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Names in the data directory. Package replica has more.
const (
	lockName    = "LOCK"
	keyringName = "KEYRING"
	auditName   = "audit"
	// SealedFiles is the directory of the small sealed files.
	SealedFiles = "pki"
)

// The errors of opening a data directory.
var (
	// ErrForeign means that the data directory holds files that are not Holdfast's.
	ErrForeign = fault.New(fault.Conflict, "the data directory holds something else")
	// ErrDamaged means that parts of a member are missing. A new member is never created over the rest.
	ErrDamaged = fault.New(fault.Corrupt, "parts of the data directory are missing")
	// ErrLocked means that another process has the data directory open.
	ErrLocked = fault.New(fault.Conflict, "another process uses the data directory")
	// ErrKeyPlace means that the key would be lost while the data stays.
	ErrKeyPlace = fault.New(fault.Conflict, "the sealing key would not survive where it would be created")

	errNoDataToKeep = fault.New(fault.Invalid, "--force-new-cluster goes on with the data of a member")
)

// Env is the outside world of a data directory.
type Env struct {
	FS  vfs.FS
	Log *slog.Logger
	// UserConfigDir is where the key of `holdfast server` is kept; empty: there is none.
	UserConfigDir string
	// Mounts checks the place of a new key, as the function Mounts does; nil: every place is accepted.
	Mounts func(data, keys string) (apart, lost bool, err error)
	// ShowRecoveryCode shows a new recovery code on a terminal; nil: no code is created.
	ShowRecoveryCode func(code string)
}

// System returns the Env of this process.
func System(log *slog.Logger) Env {
	user, err := contexts.UserDir()
	if err != nil {
		user = ""
	}
	return Env{FS: faultinject.FS(vfs.Default), Log: log, UserConfigDir: user, Mounts: Mounts}
}

// Dir is an open data directory. It is locked, and its keyring is open.
type Dir struct {
	env   Env
	dir   string // absolute
	lock  io.Closer
	ring  *seal.Keyring
	fresh bool // it has no member yet
	key   Key  // the key that opened the keyring
	code  *seal.Secret

	renewed bool // see Renewed
}

// Root returns the directory's absolute path.
func (d *Dir) Root() string { return d.dir }

// Ring returns the keyring for the files in the directory.
func (d *Dir) Ring() *seal.Keyring { return d.ring }

// Fresh reports whether the directory had no member when it was opened.
func (d *Dir) Fresh() bool { return d.fresh }

// Key returns the place of the key that opened the keyring.
func (d *Dir) Key() Key { return d.key }

// Open locks the data directory and opens or creates its keyring. It creates nothing in a directory with unknown content.
func Open(c *config.Config, env Env) (*Dir, error) {
	dir, err := filepath.Abs(c.DataDir)
	if err != nil {
		return nil, err
	}
	d := &Dir{env: env, dir: dir}
	if err := seal.MakeDir(env.FS, dir); err != nil {
		return nil, adviseAccess(fmt.Errorf("data directory: %w", err), dir)
	}
	if err := d.judgeNames(c); err != nil {
		return nil, adviseAccess(err, dir)
	}
	if info, err := env.FS.Stat(dir); err == nil && info.Mode().Perm()&0o077 != 0 {
		env.Log.Warn("others may look into the data directory, or change what is in it", "data-dir", dir, "mode", info.Mode().Perm().String(), "hint", "chmod 0700 "+dir)
	}
	d.lock, err = env.FS.Lock(env.FS.PathJoin(dir, lockName))
	if errors.Is(err, fs.ErrPermission) {
		return nil, adviseAccess(fmt.Errorf("data directory: %w", err), dir)
	}
	if err != nil {
		return nil, ErrLocked.WithHint("a running member, a standby or `holdfast debug` has %s open: stop it first (%v)", dir, err)
	}
	if err := d.finishAside(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	if err := d.judgeFilling(c.Bootstrap.Restore); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	if err := d.openKeyring(c); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	if err := seal.MakeDir(env.FS, d.Path(SealedFiles)); err != nil {
		return nil, errors.Join(fmt.Errorf("data directory: %w", err), d.Close())
	}
	return d, nil
}

// adviseAccess adds what to do if the user may not use the data directory, perhaps because root made it.
func adviseAccess(err error, dir string) error {
	if errors.Is(err, syscall.EROFS) {
		return fault.Advise(err, fault.New(fault.Denied, "the data directory is read-only").
			WithHint("the file system is read-only, or the service may not write there: then `systemctl edit holdfast` and add to [Service] ReadWritePaths=%s, "+
				"which has to exist and belong to the user of the service", dir))
	}
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fault.Advise(err, fault.New(fault.Denied, "no access to the data directory").
		WithHint("this user may not write to %s: give it the directory with all that is in it (chown -R), or name another one with --data-dir", dir))
}

func (d *Dir) openKeyring(c *config.Config) error {
	names, err := d.env.FS.List(d.dir)
	if err != nil {
		return err
	}
	places, err := d.placeKEKs(c)
	if err != nil {
		return err
	}
	member, err := replica.Exists(d.env.FS, d.dir)
	if err != nil {
		return err
	}
	if !member && c.Mode == config.ModeServer && c.Bootstrap.ForceNewCluster {
		return errNoDataToKeep.WithHint("there is no member in %s: give the --data-dir of the member whose data you want to keep", d.dir)
	}
	if slices.Contains(names, keyringName) {
		err = d.openRing(places)
	} else {
		err = d.makeRing(places, c)
	}
	if err != nil {
		return err
	}
	d.fresh = !member
	if member && !d.HasAuditRecord() && !d.isFile(SealedFiles+"/"+StandbyName) { // a standby keeps no record
		d.env.Log.Error("the audit record of this member is gone: somebody removed it, or the directory was assembled from parts", "dir", d.AuditDir())
	}
	if d.fresh && !d.renewed && slices.Contains(names, auditName) && d.HasAuditRecord() {
		return ErrDamaged.WithHint("%s has an audit record but no log and no state: they were removed. Holdfast does not start afresh over it; move the directory away", d.dir)
	}
	if member {
		return d.Release()
	}
	return nil
}

// AuditDir returns the directory of the audit record.
func (d *Dir) AuditDir() string { return d.Path(auditName) }

// HasAuditRecord reports whether the audit record has segments. Only a member that has run has them.
func (d *Dir) HasAuditRecord() bool {
	names, err := d.env.FS.List(d.env.FS.PathJoin(d.dir, auditName))
	return err == nil && slices.ContainsFunc(names, func(name string) bool {
		return strings.HasSuffix(name, ".audit") && ownBelow[auditName].MatchString(name)
	})
}

// makeRing creates the keyring. On a terminal it also creates a recovery code and shows it once. If the key already existed, the data of a
// former member may be lost, so it logs a warning, except when the member joins a cluster.
func (d *Dir) makeRing(places []Key, c *config.Config) error {
	found := slices.ContainsFunc(places, Key.exists)
	kek, err := d.makeKEK(places)
	if err != nil {
		return fmt.Errorf("sealing key: %w", err)
	}
	keks := []seal.KEK{kek}
	if d.env.ShowRecoveryCode != nil {
		code, recovery, err := seal.NewRecoveryCode()
		if err != nil {
			return err
		}
		keks, d.code = append(keks, recovery), &code
	}
	if d.ring, err = seal.CreateKeyring(ownFS{d.env.FS, d.dir}, d.dir, keks...); err != nil {
		return err
	}
	if d.code != nil {
		d.env.ShowRecoveryCode(string(d.code.Reveal()))
	} else {
		text := "created the sealing key"
		if found {
			text = "sealed the new data directory with the key that was there"
		}
		how := "`holdfast seal recovery create` makes one"
		if c.Mode != config.ModeServer { // the other modes have no admins
			how = "`holdfast seal recovery create --data-dir DIR` makes one while this member does not run"
		}
		d.env.Log.Info(text+"; keep a recovery code on paper: "+how,
			slog.String("key", d.key.String()), slog.String("data-dir", d.dir))
	}
	if found && !d.key.chosen && c.Join == "" && c.JoinFile == "" && !c.Bootstrap.Restore && !d.hasEtcd() {
		d.env.Log.Warn("the data directory is empty, but its sealing key was there: a member was here before", "data-dir", d.dir,
			"hint", "if its disk is not mounted, stop this process and mount it; if its data is lost and other members have it, stop this process, empty the directory and join as a new member")
	}
	return nil
}

// HasRecovery reports whether the keyring has a recovery code.
func (d *Dir) HasRecovery() bool { return len(d.RecoveryCodes()) > 0 }

// RecoveryCodes returns the IDs of the recovery codes that open the keyring.
func (d *Dir) RecoveryCodes() (ids []string) {
	for _, s := range d.ring.Slots() {
		if s.Recovery() {
			ids = append(ids, s.KEKID)
		}
	}
	return ids
}

// AddRecovery creates a recovery code and adds it to the keyring.
func (d *Dir) AddRecovery() (string, error) {
	secret, _, err := seal.NewRecoveryCode()
	if err != nil {
		return "", err
	}
	code := string(secret.Reveal())
	if err := d.AddRecoveryCode(code); err != nil {
		return "", err
	}
	return code, nil
}

// AddRecoveryCode adds a recovery code to the keyring, unless the keyring has it already.
func (d *Dir) AddRecoveryCode(code string) error {
	kek, err := seal.RecoveryKEK(seal.NewSecret([]byte(code)))
	if err != nil {
		return fault.New(fault.Invalid, err.Error())
	}
	if !slices.Contains(d.RecoveryCodes(), kek.ID()) {
		_, err = d.ring.AddSlot(kek)
	}
	return err
}

// Close unlocks the directory.
func (d *Dir) Close() error {
	if d.lock == nil {
		return nil
	}
	err := d.lock.Close()
	d.lock = nil
	return err
}

// Path returns the path of a file in the directory.
func (d *Dir) Path(elem ...string) string {
	return d.env.FS.PathJoin(append([]string{d.dir}, elem...)...)
}

// Load reads a small sealed file; ok is false if it does not exist.
func (d *Dir) Load(name string) (data []byte, ok bool, err error) {
	data, err = seal.ReadFile(d.env.FS, d.ring, d.Path(SealedFiles, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	}
	return data, err == nil, err
}

// Store writes a small sealed file.
func (d *Dir) Store(name string, data []byte) error {
	return seal.WriteFile(d.env.FS, d.ring, d.Path(SealedFiles, name), data)
}

// StoreJSON writes v to a small sealed file.
func (d *Dir) StoreJSON(name string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return d.Store(name, data)
}

// LoadJSON reads v from a small sealed file; ok is false if it does not exist.
func (d *Dir) LoadJSON(name string, v any) (ok bool, err error) {
	data, ok, err := d.Load(name)
	if err != nil || !ok {
		return false, err
	}
	if err := json.Unmarshal(data, v); err != nil {
		return false, fmt.Errorf("%s/%s: %w", SealedFiles, name, err)
	}
	return true, nil
}

// Remove removes a small sealed file, which does not come back after a power cut.
func (d *Dir) Remove(name string) error {
	err := d.env.FS.Remove(d.Path(SealedFiles, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return d.sync(SealedFiles)
}
