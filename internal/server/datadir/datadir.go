// Package datadir opens a data directory. The package manages the directory's lock, its keyring,
// the key encryption key (KEK) that unlocks the keyring, and its small encrypted files.
//
// The package checks a directory's contents before anything is written to it, finds or creates the
// KEK, reads and writes encrypted files by name, and opens a stopped member's directory for
// inspection. Keys rotates the keys. The package does not interpret the files.
//
// Nothing is created in a directory with unknown contents, and a new key is never created in a
// location that is less durable than the data.
package datadir

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/maxprocs"
	"holdfast.dev/holdfast/internal/base/memlimit"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/replica"
)

// Errors returned when opening a data directory.
var (
	// ErrForeign means that the data directory contains files that do not belong to Holdfast.
	ErrForeign = fault.New(fault.Conflict, "the data directory contains unexpected files")
	// ErrDamaged means that some of a member's files are missing. A new member is never created on
	// top of the remaining files.
	ErrDamaged = fault.New(fault.Corrupt, "parts of the data directory are missing")
	// ErrLocked means that another process has the data directory open.
	ErrLocked = fault.New(fault.Conflict, "the data directory is in use by another process")
	// ErrKeyLocation means that the KEK could be lost while the data survives.
	ErrKeyLocation = fault.New(fault.Conflict, "there is no durable location for the key encryption key (KEK)")

	errDangling     = fault.New(fault.Invalid, "the data directory is behind a broken symbolic link")
	errNotLinux     = fault.New(fault.Invalid, "commands that use a data directory require Linux")
	errNoDataToKeep = fault.New(fault.Invalid, "--force-new-cluster requires the data of an existing member")
)

// Env holds the external dependencies of a data directory.
type Env struct {
	FS  vfs.FS
	Log *slog.Logger
	// UserConfigDir is the directory where `holdfast server` stores its KEK. UserConfigDir is empty
	// if the user has no such directory.
	UserConfigDir string
	// Mounts checks the location of a key, like the package-level Mounts. If Mounts is nil, any
	// location is accepted.
	Mounts func(data, key string) (Placement, error)
	// ShowRecoveryCode displays a new recovery code on a terminal. If ShowRecoveryCode is nil, no
	// code is created.
	ShowRecoveryCode func(code string)
	// FormerKEK is set if earlier releases ignored the configured location of the KEK. It is the
	// location that they used instead, or empty for the default. A member that they created still
	// opens with that key.
	FormerKEK *string
	// TPM is the device of the host's TPM 2.0, or empty if there is none.
	TPM string
	// Jobs counts the background jobs of the storage engine.
	Jobs *maxprocs.Jobs
	// Starting cancels the calls that Open makes to a key provider. It may be nil.
	Starting context.Context

	calls *providerCalls // set for each Dir
}

// System returns the Env backed by the operating system.
func System(log *slog.Logger) Env {
	user, _ := contexts.UserDir() // empty if the user has no such directory
	env := Env{FS: faultinject.FS(vfs.Default), Log: log, UserConfigDir: user, Mounts: Mounts}
	if _, err := os.Stat("/sys/class/tpmrm/tpmrm0"); err == nil { // a service may have a private /dev
		env.TPM = "/dev/tpmrm0"
	}
	return env
}

// Dir is an open data directory. The directory is locked, and its keyring is open.
type Dir struct {
	cacheBytes int64

	env     Env    // its FS is guarded once the keyring is open
	base    vfs.FS // env.FS without the guard
	dir     string // absolute path
	space   *diskspace.Volume
	lock    io.Closer
	ring    *seal.Keyring
	keys    *Keys
	fresh   bool // no member exists yet
	stopped bool // opened by OpenKeys, to inspect a stopped member
	key     Key  // the key that opened the keyring

	places     []Key    // where the next start looks for the KEK
	placements sync.Map // see knownPlacement

	dropIn  bool        // see replacesPlainMember
	ignored *ignoredKey // nil unless the keyring was opened with Env.FormerKEK

	renewed bool // see Renewed
	offline bool // opened by a command, not by its member
}

// Root returns the directory's absolute path.
func (d *Dir) Root() string { return d.dir }

// Ring returns the keyring for the files in the directory.
func (d *Dir) Ring() *seal.Keyring { return d.ring }

// Fresh reports whether the directory had no member when it was opened.
func (d *Dir) Fresh() bool { return d.fresh }

// Key returns the location of the KEK that unlocked the keyring.
func (d *Dir) Key() Key { return d.key }

// Open locks the data directory and opens or creates its keyring. Open creates nothing in a
// directory with unknown contents.
func Open(c *config.Config, env Env) (*Dir, error) { return open(c, env, false) }

func open(c *config.Config, env Env, offline bool) (*Dir, error) {
	// On other systems, a member could not identify local admins, check where its key is stored, or
	// keep its keys out of core dumps.
	if runtime.GOOS != "linux" {
		return nil, errNotLinux.WithHint("run members, standbys, Consul agents and restores on a Linux host or in a container; this build has only the client commands")
	}
	dir, err := filepath.Abs(c.DataDir)
	if err != nil {
		return nil, err
	}
	if env.calls = new(providerCalls); env.Starting != nil {
		defer context.AfterFunc(env.Starting, env.calls.stop)()
	}
	d := &Dir{env: env, base: env.FS, dir: dir, space: diskspace.New(env.FS, dir), offline: offline, cacheBytes: cacheBytes(int64(c.Limits.CacheBytes), memlimit.Bytes())}
	d.dropIn = replacesPlainMember(c)
	if err := d.checkMounted(); err != nil && !c.Bootstrap.Restore { // a restore may follow the loss of the volume
		return nil, err
	}
	if err := seal.MakeDir(env.FS, dir); errors.Is(err, fs.ErrExist) {
		return nil, fault.Advise(fmt.Errorf("data directory: %w", err), errDangling.WithHint("a symbolic link on the path %s has no target: mount the volume that it points to", dir))
	} else if err != nil {
		return nil, adviseAccess(fmt.Errorf("data directory: %w", err), dir)
	}
	if err := d.checkNames(c); err != nil {
		return nil, adviseAccess(err, dir)
	}
	if err := d.requireKeyChoice(c); err != nil {
		return nil, adviseAccess(err, dir)
	}
	if info, err := env.FS.Stat(dir); err == nil && info.Mode().Perm()&0o077 != 0 {
		env.Log.Warn("the data directory is accessible to other users", "data-dir", dir, "mode", info.Mode().Perm().String(), "hint", "chmod 0700 "+dir)
	}
	d.lock, err = env.FS.Lock(env.FS.PathJoin(dir, layout.Lock))
	if err != nil {
		return nil, lockError(err, dir)
	}
	d.anchor()
	if !offline && !Confined(d.base) && RefuseRoot(dir) != nil { // not refused, because etcd's pods run as root on such directories
		env.Log.Warn("root is using the data directory of another user, who cannot read the files that root writes", "data-dir", dir,
			"hint", "before that user starts the member again, change the owner of the directory's contents and of new backup files (chown -R)")
	}
	if err := d.finishAside(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	if err := d.checkFilling(c.Bootstrap.Restore); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	if err := d.openKeyring(c); err != nil {
		return nil, errors.Join(d.AdviseAccess(err), d.Close())
	}
	if err := seal.MakeDir(env.FS, d.Path(layout.Sealed)); err != nil {
		return nil, errors.Join(fmt.Errorf("data directory: %w", err), d.Close())
	}
	if err := d.endAttempt(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	if !offline && !c.Bootstrap.Restore && !Confined(d.base) { // a command may run as another user
		d.recordVolume()
		d.recordKeyPath()
	}
	return d, nil
}

// lockError explains why dir could not be locked. A lock file that cannot be opened, as on a
// read-only or full disk, is no sign of another process.
func lockError(err error, dir string) error {
	if _, unopened := errors.AsType[*fs.PathError](err); unopened || errors.Is(err, fs.ErrPermission) || errors.Is(err, ErrLink) || errors.Is(err, syscall.ENOLCK) {
		return adviseAccess(fmt.Errorf("data directory: %w", err), dir)
	}
	return ErrLocked.WithHint("%s is in use by a running member, a standby or `holdfast debug`: stop that process first (%v)", dir, err)
}

// AdviseAccess adds a hint to err if the user cannot access a file in the directory, as happens
// after root has run the member. The receiver may be nil.
func (d *Dir) AdviseAccess(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok && d != nil && Within(d.dir, e.Path) && fault.From(err).Hint == "" {
		return adviseAccess(err, d.dir)
	}
	return err
}

// adviseAccess adds a hint to err if the user cannot access the data directory, for example because
// root created it.
func adviseAccess(err error, dir string) error {
	if errors.Is(err, syscall.EROFS) {
		return fault.Advise(err, fault.New(fault.Denied, "the data directory is read-only").
			WithHint("either the file system is read-only or the service is not allowed to write there. In the latter case, run `systemctl edit holdfast` and add ReadWritePaths=%s under [Service]. "+
				"The directory must exist and be owned by the service's user", dir))
	}
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	return fault.Advise(err, fault.New(fault.Denied, "cannot access the data directory").
		WithHint("the current user cannot write to %s: change the owner of the directory and its contents (chown -R), or choose another directory with --data-dir", dir))
}

func (d *Dir) openKeyring(c *config.Config) error {
	names, err := d.env.FS.List(d.dir)
	if err != nil {
		return err
	}
	member, err := replica.Exists(d.env.FS, d.dir)
	if err != nil {
		return err
	}
	if !member && c.Mode == config.ModeServer && c.Bootstrap.ForceNewCluster {
		return errNoDataToKeep.WithHint("there is no member in %s: set --data-dir to the directory of the member whose data you want to keep", d.dir)
	}
	if err := d.unlock(c, slices.Contains(names, layout.Keyring)); err != nil {
		return err
	}
	for _, p := range d.placementProblems(d.keys.test.source) {
		d.env.Log.Error(p.Text, "reason", p.Reason, "hint", p.Hint)
	}
	d.env.FS, d.fresh = d.ring.Guard(d.base), !member
	if member && !d.HasAuditRecord() && !d.isStandby() { // a standby has no audit log
		d.env.Log.Error("this member's audit log is missing: it was deleted, or the directory was assembled from partial copies", "dir", d.AuditDir())
	}
	if d.fresh && !d.renewed && slices.Contains(names, layout.Audit) && d.HasAuditRecord() {
		return ErrDamaged.WithHint("%s contains an audit log, but its Raft log and state were deleted, and Holdfast will not reinitialize it. Move the directory away", d.dir)
	}
	if member {
		return d.Release()
	}
	return nil
}

// unlock opens the keyring if it exists, and otherwise creates it.
func (d *Dir) unlock(c *config.Config, exists bool) (err error) {
	d.places, err = d.kekLocations(c)
	if !exists {
		if err != nil {
			return err
		}
		return d.makeRing(d.places, c)
	}

	if err == nil {
		err = d.openRing(d.places)
	}
	if err == nil || d.openIgnoringKey(c) {
		return nil
	}
	return d.adviseDiscarded(d.adviseMoved(err))
}

// AuditDir returns the directory of the audit log.
func (d *Dir) AuditDir() string { return d.Path(layout.Audit) }

// HasAuditRecord reports whether the audit log has any segments, which is true only for a member
// that has run.
func (d *Dir) HasAuditRecord() bool {
	names, err := d.env.FS.List(d.env.FS.PathJoin(d.dir, layout.Audit))
	return err == nil && slices.ContainsFunc(names, func(name string) bool {
		return strings.HasSuffix(name, ".audit") && layout.Lookup(layout.Audit).Entries.MatchString(name)
	})
}

// makeRing creates the keyring. On a terminal, makeRing also creates a recovery code and displays
// the code once. If the KEK already existed, a previous member's data may have been lost, so a
// warning is logged unless the member is joining a cluster.
func (d *Dir) makeRing(places []Key, c *config.Config) error {
	found := slices.ContainsFunc(places, Key.exists)
	s, err := d.makeKEK(places)
	var keks []seal.KEK
	if err == nil {
		keks, err = s.keks()
	}
	if err != nil {
		return fmt.Errorf("sealing key: %w", err)
	}
	if s.has("tpm") && len(s.recovery) == 0 {
		return errNeedsCode.WithHint("if the TPM fails or is cleared, only a recovery code opens the data. Start with a key file, run `holdfast seal recovery create`, " +
			"and then run `holdfast rotate kek --to tpm:DEVICE --recovery-file FILE`. The resulting key file also serves for new data directories")
	}
	keks = append(keks, s.recovery...)
	var code *seal.Secret
	if d.env.ShowRecoveryCode != nil {
		secret, recovery, err := seal.NewRecoveryCode()
		if err != nil {
			return err
		}
		keks, code = append(keks, recovery), &secret
	}
	if d.ring, err = seal.CreateKeyring(ownFS{d.env.FS, d.dir}, d.dir, keks...); err != nil {
		return err
	}
	d.keys = newKeys(d, s)
	if code != nil {
		d.env.ShowRecoveryCode(string(code.Reveal()))
	} else if len(s.recovery) == 0 {
		text := "created the key encryption key (KEK)"
		if found {
			text = "encrypted the new data directory with the existing key encryption key (KEK)"
		}
		how := "run `holdfast seal recovery create`"
		if c.Mode != config.ModeServer { // the other modes have no admins
			how = "run `holdfast seal recovery create --endpoints unix://ADMIN-SOCKET`, or stop this member and run `holdfast seal recovery create --data-dir DIR`"
		}
		d.env.Log.Info(text+"; to create a recovery code for offline storage, "+how,
			slog.String("key", d.key.String()), slog.String("data-dir", d.dir))
	}
	if found && !d.key.configured && c.Join == "" && c.JoinFile == "" && !c.Bootstrap.Restore && !d.hasEtcd() {
		lost := "If the data is lost and other members have a copy, stop this process, empty the directory and join as a new member"
		if len(c.Cluster.Members) > 0 {
			lost = "Otherwise, leave it running: a listed host joins its cluster automatically"
		}
		d.env.Log.Warn("the data directory is empty but its key encryption key (KEK) exists, so it previously held a member", "data-dir", d.dir,
			"hint", "if the data disk is not mounted, stop this process and mount the disk. "+lost)
	}
	return nil
}

// HasRecovery reports whether the keyring has a recovery code.
func (d *Dir) HasRecovery() bool { return len(d.RecoveryCodes()) > 0 }

// RecoveryCodes returns the IDs of the recovery codes that can unlock the keyring.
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

// AddRecoveryCode adds a recovery code to the keyring if it is not already present.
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
	if d.keys != nil {
		d.keys.close()
	}
	err := d.lock.Close()
	d.lock = nil
	return err
}

// Path returns the path of a file in the directory.
func (d *Dir) Path(elem ...string) string {
	return d.env.FS.PathJoin(append([]string{d.dir}, elem...)...)
}

// Load reads a small encrypted file. The ok result is false if the file does not exist.
func (d *Dir) Load(name string) (data []byte, ok bool, err error) {
	data, err = seal.ReadFile(d.env.FS, d.ring, d.Path(layout.Sealed, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, false, nil
	}
	return data, err == nil, err
}

// Store writes a small encrypted file, which package layout must declare.
func (d *Dir) Store(name string, data []byte) error {
	if !layout.Lookup(layout.Sealed, name).Encrypted {
		return fmt.Errorf("%s/%s is not declared in package layout", layout.Sealed, name)
	}
	return seal.WriteFile(d.env.FS, d.ring, d.Path(layout.Sealed, name), data)
}

// StoreJSON writes v as JSON to a small encrypted file.
func (d *Dir) StoreJSON(name string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return d.Store(name, data)
}

// LoadJSON decodes a small encrypted file into v. The ok result is false if the file does not
// exist.
func (d *Dir) LoadJSON(name string, v any) (ok bool, err error) {
	data, ok, err := d.Load(name)
	if err != nil || !ok {
		return false, err
	}
	if err := json.Unmarshal(data, v); err != nil {
		return false, fmt.Errorf("%s/%s: %w", layout.Sealed, name, err)
	}
	return true, nil
}

// Remove removes a small encrypted file and syncs the directory, so that the removal survives a
// power failure.
func (d *Dir) Remove(name string) error {
	err := d.env.FS.Remove(d.Path(layout.Sealed, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return d.Sync(layout.Sealed)
}
