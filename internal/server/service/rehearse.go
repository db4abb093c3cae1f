package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
)

// rehearsalName is the temporary unit of Rehearse.
const rehearsalName = "holdfast-check.service"

// Booted reports whether systemd manages this host.
func Booted() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil
}

// Rehearse runs the unit's command beside the running service, with a flag that must make it exit.
// systemd supplies the user, sandbox, variables and credentials from their sources, as at a start.
// It uses a temporary unit, because `systemd-run --wait` requires D-Bus.
func (u *Unit) Rehearse(ctx context.Context, flag string) (err error) {
	path, output := filepath.Join(u.host.Runtime, "systemd", "system", rehearsalName), filepath.Join(u.scratch(), "output")
	stop := func() { _ = u.systemctl(context.WithoutCancel(ctx), "stop", rehearsalName) } // fails if it is not loaded
	stop()                                                                                // a killed command may have left it running with earlier settings
	if err := errors.Join(os.WriteFile(output, nil, 0o600), os.WriteFile(path, []byte(u.file.rehearsal(flag, output)), 0o600)); err != nil {
		return err
	}
	defer func() {
		stop()
		err = cmp.Or(err, errors.Join(os.Remove(path), os.Remove(output)))
	}()
	if err := u.systemctl(ctx, "start", rehearsalName); err == nil || ctx.Err() != nil {
		return ctx.Err()
	}
	f := &fault.Error{
		Kind: fault.Conflict, Reason: "systemd could not run the unit's command",
		Hint: "check that the unit's credentials and environment files exist; for the cause, run: journalctl -u " + rehearsalName,
	}
	text, _ := userfile.ReadFile(output, userfile.MaxConfig) // the general reason remains
	if reason, hint := readFailure(string(text)); reason != "" {
		f.Reason, f.Hint = reason, hint
	}
	return f
}

// rehearsal returns a unit that runs the command once in the same environment. It omits the settings
// that run other commands, judge the result, or remove the running service's files at the end.
func (f unitFile) rehearsal(flag, output string) string {
	omitted := []string{
		"ExecStart", "ExecStop", "ExecReload", "ExecCondition", "Type", "ExitType", "Restart", "RemainAfterExit", "Success", "Failure", "StartLimit",
		"Timeout", "Watchdog", "Runtime", "PIDFile", "Standard", "Sockets", "BusName",
	}
	var b strings.Builder
	b.WriteString("[Unit]\nDescription=Test start of " + Name + "\nDefaultDependencies=no\nCollectMode=inactive-or-failed\nStartLimitIntervalSec=0\n[Service]\n")
	for _, s := range f.service {
		if !slices.ContainsFunc(omitted, func(prefix string) bool { return strings.HasPrefix(s.key, prefix) }) {
			fmt.Fprintf(&b, "%s=%s\n", s.key, s.value)
		}
	}
	// A key location may name a token by its path among the service's credentials.
	fmt.Fprintf(&b, "BindReadOnlyPaths=-/run/credentials/%s:/run/credentials/%s\n", rehearsalName, Name)
	fmt.Fprintf(&b, "Type=oneshot\nTimeoutStartSec=5min\nStandardOutput=file:%s\nStandardError=inherit\nExecStart=%s %s\n", output, strings.TrimPrefix(f.execStart, "-"), flag) // a dash would hide a failure
	name := strings.TrimSuffix(Name, ".service")                                                                                                                                // specifiers must keep their values
	return strings.NewReplacer("%%", "%%", "%n", Name, "%N", name, "%p", name).Replace(b.String())
}
