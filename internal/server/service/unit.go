// Package service replaces the data and settings of holdfast.service, the systemd unit that the
// packages install.
//
// The package reads the unit's user, command line and credentials, gives root a directory in which
// to stage new data, and swaps that data in. The caller produces the data and checks that the
// member is serving.
//
// The unit is not stopped until the new data is complete. Previous data is renamed, never deleted,
// and is put back if the unit fails to start.
package service

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// Name is the name of the unit.
const Name = "holdfast.service"

// Host is the system on which the unit runs.
type Host struct {
	// Exec runs a systemd tool and returns its standard output.
	Exec func(ctx context.Context, program string, args ...string) ([]byte, error)
	// Runtime is the runtime directory, which is cleared on reboot.
	Runtime string
	// Units is the directory for an admin's units and drop-ins.
	Units string
	// LookupUser finds the user of the unit.
	LookupUser func(name string) (*user.User, error)
	Now        func() time.Time
}

// System returns the Host backed by the operating system.
func System() Host {
	return Host{Exec: execute, Runtime: "/run", Units: "/etc/systemd/system", LookupUser: user.Lookup, Now: time.Now}
}

func execute(ctx context.Context, program string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	detach(cmd)
	out, err := cmd.Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("%w: %s", err, bytes.TrimSpace(exit.Stderr))
	}
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", program, strings.Join(args, " "), err)
	}
	return out, nil
}

// Unit represents holdfast.service. Only one process can have it open at a time.
type Unit struct {
	Args       []string // the command line, without the program
	WorkingDir string   // base for relative paths in Args and in the configuration
	ConfigDir  string   // where the member writes its client context
	Running    bool     // running, or about to be restarted, at the time of Open

	host     Host
	lock     *os.File // lock on the scratch directory
	file     unitFile
	home     string
	uid, gid int
	disabled bool
}

var (
	errNoUnit = fault.New(fault.NotFound, "this host has no usable "+Name)
	errBusy   = fault.New(fault.Conflict, "another holdfast command is changing "+Name)
)

// Open locks the unit and reads its settings.
func Open(ctx context.Context, h Host) (*Unit, error) {
	u := &Unit{host: h}
	if err := os.MkdirAll(u.scratch(), 0o700); err != nil {
		return nil, err
	}
	var err error
	if u.lock, err = os.Open(u.scratch()); err != nil {
		return nil, err
	}
	if err := lock(u.lock); err != nil {
		return nil, errors.Join(errBusy.WithHint("wait for the other command to finish (%v)", err), u.lock.Close())
	}
	if err := u.load(ctx); err != nil {
		return nil, errors.Join(err, u.Close())
	}
	return u, nil
}

// scratch returns the directory for secrets that are needed only while the unit is open.
func (u *Unit) scratch() string { return filepath.Join(u.host.Runtime, "holdfast-service") }

// Close removes the secrets that were copied and releases the unit.
func (u *Unit) Close() error {
	return errors.Join(os.RemoveAll(u.credentials()), os.RemoveAll(u.environmentFile()), u.lock.Close())
}

func (u *Unit) systemctl(ctx context.Context, args ...string) error {
	_, err := u.host.Exec(ctx, "systemctl", args...)
	return err
}

func (u *Unit) load(ctx context.Context) error {
	if err := u.removeOverride(ctx); err != nil { // left behind by a killed command
		return err
	}
	out, err := u.host.Exec(ctx, "systemctl", "show", Name,
		"--property=LoadState,NeedDaemonReload,ActiveState,UnitFileState,User,WorkingDirectory,Environment,ExecStart")
	if err != nil {
		return errNoUnit.WithHint("--service requires systemd and the Holdfast package: %v", err)
	}
	p := properties(string(out))
	switch {
	case p["LoadState"] == "masked":
		return errNoUnit.WithHint("the unit is masked; unmask it with: systemctl unmask holdfast")
	case p["LoadState"] != "loaded":
		return errNoUnit.WithHint("systemd reports the unit as %q: install the package, or omit --service", p["LoadState"])
	case p["NeedDaemonReload"] == "yes":
		return errNoUnit.WithHint("the unit's files have changed; reload them with: systemctl daemon-reload")
	}
	if u.Args, err = parseCommandLine(p["ExecStart"]); err != nil {
		return errNoUnit.WithHint("%v", err)
	}
	u.Running = p["ActiveState"] != "inactive" && p["ActiveState"] != "failed"
	u.disabled = p["UnitFileState"] == "disabled"
	u.WorkingDir = cmp.Or(p["WorkingDirectory"], "/")

	account, err := u.host.LookupUser(cmp.Or(p["User"], "root"))
	if err != nil {
		return errNoUnit.WithHint("the unit's user does not exist (%v): run lib/holdfast/setup from the installation", err)
	}
	u.home, u.ConfigDir = account.HomeDir, filepath.Join(account.HomeDir, ".config")
	for variable := range strings.FieldsSeq(p["Environment"]) {
		if dir, ok := strings.CutPrefix(variable, "XDG_CONFIG_HOME="); ok {
			u.ConfigDir = dir
		}
	}
	if u.uid, err = strconv.Atoi(account.Uid); err != nil {
		return err
	}
	if u.gid, err = strconv.Atoi(account.Gid); err != nil {
		return err
	}
	// `systemctl show` does not print credentials.
	out, err = u.host.Exec(ctx, "systemctl", "cat", Name)
	u.file = parseUnitFile(string(out))
	return err
}

func (u *Unit) credentials() string { return filepath.Join(u.scratch(), "credentials") }

var errNoCredential = fault.New(fault.NotFound, "the key encryption key (KEK) of "+Name+" cannot be read")

// credential returns the unit's setting for the named credential.
func (u *Unit) credential(name string) (credential, error) {
	c, ok := u.file.credentials[name]
	if !ok || name != filepath.Base(name) || !filepath.IsAbs(c.path) {
		return c, errNoCredential.WithHint("the configuration refers to the credential %q: add LoadCredential=%s:/PATH to the unit (systemctl edit holdfast)", name, name)
	}
	return c, nil
}

// Credential copies one of the unit's credentials, as systemd does at startup. Credential returns
// the directory to use as $CREDENTIALS_DIRECTORY, which exists until Close.
func (u *Unit) Credential(ctx context.Context, name string) (string, error) {
	c, err := u.credential(name)
	if err != nil {
		return "", err
	}
	key, err := userfile.ReadFile(c.path, userfile.MaxSecret)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !c.encrypted:
		return "", errNoCredential.WithHint("restore %[1]s. If the key is lost, the previous data cannot be decrypted; to create a new key, run: "+
			"(umask 377; set -C; head -c 32 /dev/urandom | base64 >%[1]s)", c.path)
	case err == nil && c.encrypted:
		key, err = u.host.Exec(ctx, "systemd-creds", "decrypt", "--name="+name, c.path, "-")
	}
	if err != nil {
		return "", fmt.Errorf("%w: %w", errNoCredential, err)
	}
	if err := os.MkdirAll(u.credentials(), 0o700); err != nil {
		return "", err
	}
	return u.credentials(), os.WriteFile(filepath.Join(u.credentials(), name), key, 0o600)
}
