//go:build linux

package service

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

const execStart = "{ path=/usr/bin/holdfast ; argv[]=/usr/bin/holdfast server --config /etc/h.yaml ; ignore_errors=no ; pid=0 }"

// systemd stands in for systemd's programs, over a temporary directory.
type systemd struct {
	t          *testing.T
	dir, data  string
	uid        int
	properties string
	calls      []string     // of systemctl, without show and cat
	onStart    func() error // called by a start that waits
}

func newSystemd(t *testing.T) *systemd {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	must(t, err)
	s := &systemd{t: t, dir: dir, data: filepath.Join(dir, "home", "data"), uid: os.Geteuid(), onStart: func() error { return nil }}
	if s.uid == 0 {
		s.uid = 65534
	}
	write(t, filepath.Join(s.data, "KEYRING"), "previous")
	write(t, filepath.Join(dir, "home", ".config", contextsFile), "contexts")
	write(t, filepath.Join(dir, "sealing.key"), "key")
	return s
}

func (s *systemd) exec(_ context.Context, program string, args ...string) ([]byte, error) {
	switch call := strings.Join(args, " "); {
	case program == "journalctl":
		return []byte("Starting\nerror: port in use\nhint: free it\n  - or choose another: 2381\nFailed\n"), nil
	case program == "systemd-creds":
		return []byte(call), nil
	case args[0] == "show":
		return []byte("LoadState=loaded\nActiveState=active\nUser=holdfast\nExecStart=" + execStart + "\n" + s.properties), nil
	case args[0] == "cat":
		key := filepath.Join(s.dir, "sealing.key")
		return []byte("[Service]\nExecStart=/usr/bin/holdfast server\\\n# comment\n--config /etc/h.yaml\nLoadCredential=old:" + key +
			"\n# drop-in\nLoadCredential=\nLoadCredential = plain:" + key + "\nLoadCredential=lost:" + key + ".lost\nLoadCredentialEncrypted=tpm:" + key), nil
	default:
		s.calls = append(s.calls, strings.TrimSuffix(call, " "+Name))
		if call == "start "+Name {
			return nil, s.onStart()
		}
		return nil, nil
	}
}

func (s *systemd) host() Host {
	return Host{
		Exec: s.exec, Runtime: filepath.Join(s.dir, "run"), Units: filepath.Join(s.dir, "units"), Now: func() time.Time { return time.Unix(0, 0) },
		LookupUser: func(string) (*user.User, error) {
			return &user.User{Uid: strconv.Itoa(s.uid), Gid: strconv.Itoa(os.Getegid()), HomeDir: filepath.Dir(s.data)}, nil
		},
	}
}

func (s *systemd) open() *Unit {
	u, err := Open(s.t.Context(), s.host())
	must(s.t, err)
	s.t.Cleanup(func() { must(s.t, u.Close()) })
	return u
}

// commit replaces the data directory with one whose KEYRING contains text.
func (s *systemd) commit(ctx context.Context, u *Unit, text string) (string, error) {
	stage, err := u.Stage(s.data)
	must(s.t, err)
	defer func() { must(s.t, stage.Close()) }()
	write(s.t, filepath.Join(stage.Dir, "KEYRING"), text)
	write(s.t, filepath.Join(stage.Credentials, "key.pem"), text)
	return stage.Commit(ctx, Once{})
}

func (s *systemd) wantCalls(want ...string) {
	s.t.Helper()
	if !slices.Equal(s.calls, want) {
		s.t.Errorf("systemctl: got %q, want %q", s.calls, want)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
}

func wantFile(t *testing.T, want string, path ...string) {
	t.Helper()
	if got, err := os.ReadFile(filepath.Join(path...)); err != nil || string(got) != want {
		t.Errorf("%v: got %q, %v; want %q", path, got, err, want)
	}
}

func TestCommitKeepsEveryPreviousDirectory(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	s.properties = "UnitFileState=disabled\n"
	u := s.open()
	first, err := s.commit(t.Context(), u, "one")
	must(t, err)
	s.wantCalls("stop", "enable", "start")
	second, err := s.commit(t.Context(), u, "two") // in the same second
	must(t, err)
	wantFile(t, "previous", first, "KEYRING")
	wantFile(t, "one", second, "KEYRING")
	wantFile(t, "two", s.data, "KEYRING")
	wantFile(t, "two", u.home, "standby-19700101T000000Z-2", "key.pem")
	must(t, filepath.Walk(s.data, func(path string, info fs.FileInfo, err error) error {
		if err == nil && owner(info) != s.uid {
			t.Errorf("%s belongs to user %d", path, owner(info))
		}
		return err
	}))
	if exists(filepath.Join(u.ConfigDir, contextsFile)) || exists(s.data+".preparing") {
		t.Error("the previous contexts or the staging directory remain")
	}
}

func TestFailedStartRestoresPreviousData(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	s.onStart = func() error { return errors.New("exit status 1") }
	u := s.open()
	previous, err := s.commit(t.Context(), u, "new")
	if err == nil || previous != "" || !strings.Contains(err.Error(), "port in use") || fault.From(err).Hint != "free it\n  - or choose another: 2381" {
		t.Fatalf("got %q, %v", previous, err)
	}
	s.wantCalls("stop", "start", "stop", "start --no-block")
	wantFile(t, "previous", s.data, "KEYRING")
	wantFile(t, "new", s.data+".failed-19700101T000000Z", "KEYRING")
	wantFile(t, "contexts", u.ConfigDir, contextsFile)
}

func TestFailedStartLeavesUnitDisabled(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	s.properties = "UnitFileState=disabled\nActiveState=inactive\n"
	s.onStart = func() error { return errors.New("exit status 1") }
	if _, err := s.commit(t.Context(), s.open(), "new"); err == nil {
		t.Fatal("the commit succeeded")
	}
	s.wantCalls("stop", "enable", "start", "stop", "disable")
}

func TestInterrupt(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	u := s.open()
	ctx, cancel := context.WithCancel(t.Context())
	s.onStart = func() error { cancel(); return ctx.Err() }
	previous, err := s.commit(ctx, u, "one")
	if !errors.Is(err, ErrStillStarting) {
		t.Fatalf("during the start: %v", err)
	}
	wantFile(t, "previous", previous, "KEYRING")
	if _, err := s.commit(ctx, u, "two"); !errors.Is(err, context.Canceled) {
		t.Fatalf("before the stop: %v", err)
	}
	wantFile(t, "one", s.data, "KEYRING")
	s.wantCalls("stop", "start", "start --no-block")
}

func TestAbandonedStageChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	write(t, filepath.Join(s.data+".preparing", "data", "LOCK"), "of a command that was killed")
	stage, err := s.open().Stage(s.data)
	must(t, err)
	if exists(filepath.Join(stage.Dir, "LOCK")) {
		t.Error("the new directory is not empty")
	}
	write(t, filepath.Join(stage.Credentials, "key.pem"), "secret")
	must(t, stage.Close())
	if left, err := os.ReadDir(filepath.Dir(s.data)); err != nil || len(left) != 2 {
		t.Errorf("got %v, %v; want .config and data", left, err)
	}
	s.wantCalls()
}

func TestStageIgnoresRename(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	stage, err := s.open().Stage(s.data)
	must(t, err)
	other := filepath.Join(s.dir, "other")
	write(t, filepath.Join(other, "data", "KEYRING"), "other")
	must(t, errors.Join(os.Rename(s.data+".preparing", s.data+".moved"), os.Symlink(other, s.data+".preparing")))
	write(t, filepath.Join(stage.Dir, "KEYRING"), "new")
	must(t, stage.Close())
	wantFile(t, "other", other, "data", "KEYRING")
}

func TestCommitIgnoresRedirectedParent(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	disk, other := filepath.Join(s.dir, "home", "disk"), filepath.Join(s.dir, "other")
	write(t, filepath.Join(disk, "data", "KEYRING"), "previous")
	write(t, filepath.Join(other, "data", "KEYRING"), "other")
	link := filepath.Join(s.dir, "home", "link")
	must(t, errors.Join(os.Chown(filepath.Join(disk, "data"), s.uid, -1), os.Symlink("disk/data", link)))
	stage, err := s.open().Stage(link)
	must(t, err)
	write(t, filepath.Join(stage.Dir, "KEYRING"), "new")
	must(t, errors.Join(os.Rename(disk, disk+".moved"), os.Symlink(other, disk)))
	_, err = stage.Commit(t.Context(), Once{})
	wantFile(t, "other", other, "data", "KEYRING")
	wantFile(t, "new", disk+".moved", "data", "KEYRING")
	must(t, errors.Join(err, stage.Close()))
}

func TestStageRefuses(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	u := s.open()
	u.uid++
	link, dangling := filepath.Join(s.dir, "link"), filepath.Join(s.dir, "dangling")
	must(t, errors.Join(os.Symlink(s.data, link), os.Symlink("missing", dangling)))
	for _, dir := range []string{link, dangling, u.home} {
		if _, err := u.Stage(dir); !errors.Is(err, errDataDir) {
			t.Errorf("%s: %v", dir, err)
		}
	}
}

func TestOnce(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	u := s.open()
	s.onStart = func() error {
		wantFile(t, "[Service]\nRestart=no\nExecStart=\nExecStart=/usr/bin/holdfast server --config /etc/h.yaml --flag\nEnvironmentFile=-"+u.environmentFile()+"\n", u.override())
		wantFile(t, "TOKEN=secret\n", u.environmentFile())
		return errors.New("exit status 1")
	}
	if err := u.Restart(t.Context(), Once{Flag: "--flag", Variable: "TOKEN=secret"}); err == nil || exists(u.override()) {
		t.Errorf("got %v; the drop-in remains: %t", err, exists(u.override()))
	}
	s.wantCalls("stop", "daemon-reload", "start", "daemon-reload", "stop", "start --no-block")
}

func TestOpenRefuses(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	for _, s.properties = range []string{
		"LoadState=masked", "LoadState=not-found", "NeedDaemonReload=yes",
		"ExecStart={ argv[]=/usr/bin/holdfast etcd ; }", "ExecStart={ argv[]=/usr/bin/holdfast server $FLAGS ; }",
	} {
		if _, err := Open(t.Context(), s.host()); !errors.Is(err, errNoUnit) {
			t.Errorf("%s: %v", s.properties, err)
		}
	}
	s.properties = ""
	s.open()
	if _, err := Open(t.Context(), s.host()); !errors.Is(err, errBusy) {
		t.Errorf("a second command: %v", err)
	}
}

func TestCredential(t *testing.T) {
	t.Parallel()
	s := newSystemd(t)
	u, err := Open(t.Context(), s.host())
	must(t, err)
	for name, want := range map[string]string{"plain": "key", "tpm": "decrypt --name=tpm " + s.dir + "/sealing.key -"} {
		dir, err := u.Credential(t.Context(), name)
		must(t, err)
		wantFile(t, want, dir, name)
	}
	for _, name := range []string{"old", "lost", "unknown"} {
		if _, err := u.Credential(t.Context(), name); !errors.Is(err, errNoCredential) {
			t.Errorf("%s: %v", name, err)
		}
	}
	must(t, u.Close())
	if exists(u.credentials()) {
		t.Error("the copies remain")
	}
}

func FuzzUnit(f *testing.F) {
	f.Add(execStart)
	f.Add("ExecStart=a \\\n b\nLoadCredential=key:/path\nLoadCredential=\n\\")
	f.Fuzz(func(t *testing.T, text string) {
		fuzztest.Limit(t, len(text))
		if args, err := parseCommandLine(text); err == nil && args[0] != "server" {
			t.Errorf("accepted %q", args)
		}
		if line := parseUnitFile(text).execStart; strings.Contains(line, "\n") {
			t.Errorf("%q would be several lines of a drop-in", line)
		}
	})
}
