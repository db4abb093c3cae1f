package service

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/fsync"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/keyfile"
)

// KeyFile is the path of the file from which systemd loads the unit's key encryption key (KEK).
type KeyFile string

var errEncryptedKey = fault.New(fault.Unsupported, "the key encryption key (KEK) of "+Name+" is an encrypted credential, which --service cannot replace")

// KeyFile returns the file of the named credential.
func (u *Unit) KeyFile(name string) (KeyFile, error) {
	c, err := u.credential(name)
	if err != nil {
		return "", err
	}
	if c.encrypted {
		return "", errEncryptedKey.WithHint("omit --service and use --new-key FILE, or --to LOCATION --out FILE; then run `systemd-creds encrypt --name=%s FILE %s` and restart the service", name, c.path)
	}
	path, err := filepath.EvalSymlinks(c.path)
	if err != nil {
		return "", fmt.Errorf("%w: %w", errNoCredential, err)
	}
	return KeyFile(path), nil
}

// Text returns the content of the file.
func (f KeyFile) Text() ([]byte, error) { return userfile.ReadFile(string(f), userfile.MaxSecret) }

// New returns the path that holds a generated key until the service uses that key, so that a
// repeated command continues with the same key. That file outlasts Replace.
func (f KeyFile) New() string { return string(f) + ".new" }

// RemoveNew removes the file at New, if it exists.
func (f KeyFile) RemoveNew() error {
	if err := os.Remove(f.New()); !errors.Is(err, fs.ErrNotExist) {
		return errors.Join(err, fsync.Dir(filepath.Dir(f.New())))
	}
	return nil
}

// Replace atomically replaces the content of the file, and returns the path of the previous content.
// It returns "" if the file already has that content.
func (f KeyFile) Replace(text []byte, now time.Time) (previous string, err error) {
	old, err := f.Text()
	if err != nil || bytes.Equal(old, text) {
		return "", err
	}
	if previous, err = keyfile.File(f).Prepare(text, now); err != nil {
		return "", err
	}
	return previous, keyfile.File(f).Install()
}

// Cycle restarts the unit with its current files and waits until it is ready. Unlike Restart, Cycle
// has no rollback, and the unit comes back even if this process is killed.
func (u *Unit) Cycle(ctx context.Context) error {
	since := u.host.Now()
	switch err := u.systemctl(ctx, "restart", Name); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return ErrStillStarting
	}
	return u.startFailure(ctx, since)
}

var (
	errDevice = fault.New(fault.Invalid, Name+" cannot be given access to the TPM")
	// unitWord matches text that has no special meaning in a unit file.
	unitWord = regexp.MustCompile(`^[A-Za-z0-9/_.:-]+$`)
)

// AllowTPM installs a drop-in that gives the unit access to one device, and returns the path of the
// drop-in. The access takes effect at the next start. If the unit needs no drop-in, because path is
// not a device, AllowTPM returns "".
func (u *Unit) AllowTPM(ctx context.Context, path string) (dropIn string, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", errDevice.WithHint("check that this host has a TPM 2.0: %v", err)
	}
	if info.Mode()&fs.ModeCharDevice == 0 {
		return "", nil
	}
	text := "# Written by `holdfast rotate kek --service`. The service needs this file while its key is in the TPM.\n" +
		"[Service]\nPrivateDevices=no\nDevicePolicy=closed\nDeviceAllow=" + path + " rw\n"
	name := strconv.Itoa(group(info))
	if g, err := user.LookupGroupId(name); err == nil {
		name = g.Name
	}
	switch mode := info.Mode().Perm(); {
	case !unitWord.MatchString(path + name):
		return "", errDevice.WithHint("the name of the device or of its group contains special characters")
	case mode&0o006 == 0o006:
	case mode&0o060 == 0o060 && group(info) != 0:
		text += "SupplementaryGroups=" + name + "\n"
	default:
		return "", errDevice.WithHint("only root can use %s: install the udev rules that assign it to the group tss (tpm-udev on Debian, tpm2-tss on Fedora)", path)
	}
	dropIn = filepath.Join(u.host.Units, Name+".d", "holdfast-tpm.conf")
	if err := os.MkdirAll(filepath.Dir(dropIn), 0o755); err != nil {
		return "", err
	}
	if err := errors.Join(atomicfile.Write(dropIn, []byte(text), 0o644), fsync.Dir(u.host.Units)); err != nil {
		return "", err
	}
	return dropIn, u.systemctl(context.WithoutCancel(ctx), "daemon-reload")
}
