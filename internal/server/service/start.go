package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Once contains settings that apply to one start of the unit.
type Once struct {
	Flag     string // appended to the command line
	Variable string // NAME=VALUE; other users cannot read it
}

// ErrStillStarting means that the context was canceled while the unit was starting. The unit
// continues to start.
var ErrStillStarting = fault.New(fault.Unavailable, "interrupted while "+Name+" was starting")

// Restart stops the unit, starts it with the settings in once, and waits until it is ready. If the
// start fails, a unit that was running before is restarted without those settings.
func (u *Unit) Restart(ctx context.Context, once Once) error {
	return u.restart(ctx, once, func() error { return nil }, func() error { return nil })
}

// restart calls change while the unit is stopped, and calls undo if change or the start fails.
// Canceling ctx interrupts only the wait for the start.
func (u *Unit) restart(ctx context.Context, once Once, change, undo func() error) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("interrupted before %s was changed: %w", Name, err)
	}
	uncancelable := context.WithoutCancel(ctx)
	if err := u.systemctl(uncancelable, "stop", Name); err != nil {
		return err
	}
	err := change()
	if err == nil {
		err = u.start(ctx, once)
	}
	if err == nil || errors.Is(err, ErrStillStarting) {
		return err
	}
	back := u.systemctl(uncancelable, "stop", Name)
	if back == nil {
		back = undo()
	}
	if back == nil && u.disabled { // otherwise the next boot would start with the previous data
		back = u.systemctl(uncancelable, "disable", Name)
	}
	if back == nil && u.Running { // do not block: a member without a quorum never becomes ready
		back = u.systemctl(uncancelable, "start", "--no-block", Name)
	}
	if back != nil {
		return fmt.Errorf("%w; the rollback also failed: %w", err, back)
	}
	return fmt.Errorf("%w; the service was rolled back to its previous data and settings", err)
}

func (u *Unit) start(ctx context.Context, once Once) (err error) {
	uncancelable := context.WithoutCancel(ctx)
	defer func() { err = errors.Join(err, u.removeOverride(uncancelable)) }()
	if err := u.writeOverride(uncancelable, once); err != nil {
		return err
	}
	if u.disabled {
		if err := u.systemctl(uncancelable, "enable", Name); err != nil {
			return err
		}
	}
	since := u.host.Now()
	err = u.systemctl(ctx, "start", Name)
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil: // systemd may not have received the request
		return errors.Join(ErrStillStarting, u.systemctl(uncancelable, "start", "--no-block", Name))
	}
	return u.startFailure(uncancelable, since)
}

// startFailure returns the error and hint that the member logged before it exited.
func (u *Unit) startFailure(ctx context.Context, since time.Time) error {
	f := &fault.Error{Kind: fault.Unavailable, Reason: Name + " did not start", Hint: "check the log with: journalctl -u holdfast"}
	if _, err := u.host.Exec(ctx, "journalctl", "--sync"); err != nil {
		return f
	}
	log, err := u.host.Exec(ctx, "journalctl", "--unit="+Name, "--output=cat", fmt.Sprintf("--since=@%d.%06d", since.Unix(), since.Nanosecond()/1000))
	if err != nil {
		return f
	}
	reason, hint := readFailure(string(log))
	if reason != "" {
		f.Reason += ": " + reason
	}
	f.Hint = cmp.Or(hint, f.Hint)
	return f
}

// readFailure returns the last error and hint in a member's output, with their indented lines.
func readFailure(output string) (reason, hint string) {
	last := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^(error|hint): (.*(?:\n  .*)*)`).FindAllStringSubmatch(output, -1) {
		last[m[1]] = m[2]
	}
	return last["error"], last["hint"]
}

// override returns the path of the drop-in for Once. Its name sorts after an admin's drop-ins.
func (u *Unit) override() string {
	return filepath.Join(u.host.Runtime, "systemd", "system", Name+".d", "zz-holdfast-once.conf")
}

func (u *Unit) environmentFile() string { return filepath.Join(u.scratch(), "environment") }

func (u *Unit) writeOverride(ctx context.Context, once Once) error {
	if once == (Once{}) {
		return nil
	}
	// Do not let systemd retry a rejected start, which might later succeed unnoticed.
	text := "[Service]\nRestart=no\n"
	if once.Flag != "" {
		text += "ExecStart=\nExecStart=" + u.file.execStart + " " + once.Flag + "\n"
	}
	if once.Variable != "" {
		if err := os.WriteFile(u.environmentFile(), []byte(once.Variable+"\n"), 0o600); err != nil {
			return err
		}
		text += "EnvironmentFile=-" + u.environmentFile() + "\n"
	}
	if err := os.MkdirAll(filepath.Dir(u.override()), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(u.override(), []byte(text), 0o644); err != nil {
		return err
	}
	return u.systemctl(ctx, "daemon-reload")
}

func (u *Unit) removeOverride(ctx context.Context) error {
	err := os.Remove(u.override())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return u.systemctl(ctx, "daemon-reload")
}
