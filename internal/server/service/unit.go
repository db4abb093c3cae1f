// Package service changes what holdfast.service, the systemd unit of the packages, runs on.
//
// Job: read the unit's user, command line and credentials, give root a directory in which to
// prepare new data, and put that data in place. Not its job: what the data is, and asking the
// member whether it serves.
//
// Invariants: the unit is not stopped before the new data is complete. Previous data is renamed,
// never deleted. If the unit does not start, the previous data is put back.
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
	// Exec runs a program of systemd and returns its standard output.
	Exec func(ctx context.Context, program string, args ...string) ([]byte, error)
	// Runtime is the directory whose content is lost at a reboot.
	Runtime string
	// LookupUser finds the user of the unit.
	LookupUser func(name string) (*user.User, error)
	Now        func() time.Time
}

// System returns the Host of this process.
func System() Host {
	return Host{Exec: execute, Runtime: "/run", LookupUser: user.Lookup, Now: time.Now}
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

// Unit is holdfast.service. Only one process at a time has it open.
type Unit struct {
	Args       []string // the command line, without the program
	WorkingDir string   // to which relative paths in Args and in the configuration refer
	ConfigDir  string   // where the member writes its client context
	Running    bool     // it had a process, or was about to be restarted, when it was opened

	host     Host
	lock     *os.File // the directory scratch
	file     unitFile
	home     string
	uid, gid int
	disabled bool
}

var (
	errNoUnit = fault.New(fault.NotFound, "this host has no usable "+Name)
	errBusy   = fault.New(fault.Conflict, "another holdfast command is changing "+Name)
)

// Open reads the unit.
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
		return nil, errors.Join(errBusy.WithHint("wait until it has finished (%v)", err), u.lock.Close())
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
	if err := u.removeOverride(ctx); err != nil { // of a command that was killed
		return err
	}
	out, err := u.host.Exec(ctx, "systemctl", "show", Name,
		"--property=LoadState,NeedDaemonReload,ActiveState,UnitFileState,User,WorkingDirectory,Environment,ExecStart")
	if err != nil {
		return errNoUnit.WithHint("--service needs systemd and the package: %v", err)
	}
	p := properties(string(out))
	switch {
	case p["LoadState"] == "masked":
		return errNoUnit.WithHint("the unit is masked: systemctl unmask holdfast")
	case p["LoadState"] != "loaded":
		return errNoUnit.WithHint("systemd calls the unit %q: install the package, or omit --service", p["LoadState"])
	case p["NeedDaemonReload"] == "yes":
		return errNoUnit.WithHint("the unit's files have changed: systemctl daemon-reload")
	}
	if u.Args, err = parseCommandLine(p["ExecStart"]); err != nil {
		return errNoUnit.WithHint("%v", err)
	}
	u.Running = p["ActiveState"] != "inactive" && p["ActiveState"] != "failed"
	u.disabled = p["UnitFileState"] == "disabled"
	u.WorkingDir = cmp.Or(p["WorkingDirectory"], "/")

	account, err := u.host.LookupUser(cmp.Or(p["User"], "root"))
	if err != nil {
		return errNoUnit.WithHint("the unit's user is missing (%v): run lib/holdfast/setup of the installation", err)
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

var errNoCredential = fault.New(fault.NotFound, "the sealing key of "+Name+" cannot be read")

// Credential copies a credential of the unit, as systemd does at a start. It returns the directory
// for $CREDENTIALS_DIRECTORY, which exists until Close.
func (u *Unit) Credential(ctx context.Context, name string) (string, error) {
	c, ok := u.file.credentials[name]
	if !ok || name != filepath.Base(name) || !filepath.IsAbs(c.path) {
		return "", errNoCredential.WithHint("the configuration names the credential %q: add LoadCredential=%s:/PATH to the unit (systemctl edit holdfast)", name, name)
	}
	key, err := userfile.ReadFile(c.path, userfile.MaxSecret)
	switch {
	case errors.Is(err, fs.ErrNotExist) && !c.encrypted:
		return "", errNoCredential.WithHint("put %[1]s back. If it is lost, create a new key, which does not open the previous data: "+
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
