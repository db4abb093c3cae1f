package authn

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// asUser calls f on a thread that has the given effective user and supplementary group. The thread
// stays locked, so it exits with its goroutine.
func asUser(t *testing.T, uid, group uint32, f func()) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can act as other users")
	}
	done := make(chan unix.Errno)
	go func() {
		runtime.LockOSThread()
		_, _, errno := unix.RawSyscall(unix.SYS_SETGROUPS, 1, uintptr(unsafe.Pointer(&group)), 0)
		if errno == 0 {
			_, _, errno = unix.RawSyscall(unix.SYS_SETRESUID, ^uintptr(0), uintptr(uid), ^uintptr(0))
		}
		if errno == 0 {
			f()
		}
		done <- errno
	}()
	if errno := <-done; errno != 0 {
		t.Skipf("cannot act as user %d: %v", uid, errno)
	}
}

func mustLocal(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// sharedDir returns a directory that all users can enter.
func sharedDir(t *testing.T) string {
	dir := testkit.SocketDir(t)
	mustLocal(t, os.Chmod(dir, 0o755))
	return dir
}

// serveLocal serves the caller's name on an admin socket.
func serveLocal(t *testing.T, path, group string) (*Registry, <-chan Refusal) {
	admins, err := NewLocalAdmins(group)
	mustLocal(t, err)
	l, err := admins.Listen(t.Context(), path)
	mustLocal(t, err)
	registry, refused := NewRegistry(), make(chan Refusal, 8)
	g, err := NewGate(l, GateOptions{
		Side: ClientSide, Routes: ServeGRPC | ServeWeb, Local: admins, Registry: registry,
		Log: slog.New(slog.DiscardHandler), Now: time.Now, Refused: func(r Refusal) { refused <- r },
	})
	mustLocal(t, err)
	web := &http.Server{ConnContext: ConnContext, ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		registry.CloseExpired(time.Now().Add(1000*time.Hour), slog.New(slog.DiscardHandler)) // must not close this connection
		if who := PrincipalFromContext(r.Context()); IsLocalAdmin(who) {
			io.WriteString(w, "admin "+who.String())
		}
	})}
	go g.Serve()
	go web.Serve(g.Web())
	t.Cleanup(func() { web.Close(); g.Close() })
	return registry, refused
}

func askLocal(t *testing.T, path string) string {
	c, err := DialLocal(t.Context(), path)
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	io.WriteString(c, "GET / HTTP/1.0\r\n\r\n")
	answer, _ := io.ReadAll(c)
	return string(answer)
}

func TestAdminSocketRefusesOtherUsers(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	dir := sharedDir(t)
	for _, c := range []struct {
		name, configured string
		group            uint32
		accepted         bool
	}{{"no group", "", 54322, false}, {"root's group", "", 0, false}, {"another group", "54322", 54323, false}, {"the group", "54322", 54322, true}} {
		path := filepath.Join(dir, c.name)
		_, refused := serveLocal(t, path, c.configured)
		if c.configured == "" {
			mustLocal(t, os.Chmod(path, 0o777))
		}
		var answer string
		asUser(t, 54321, c.group, func() { answer = askLocal(t, path) })
		if c.accepted {
			if !strings.HasSuffix(answer, "admin local:unknown (uid 54321)") {
				t.Errorf("%s: got %q", c.name, answer)
			}
		} else if answer != "" {
			t.Errorf("%s: got %q, want no response", c.name, answer)
		} else if r := <-refused; !strings.Contains(r.Reason, "uid 54321") {
			t.Errorf("%s: the refusal does not name the user: %q", c.name, r.Reason)
		}
	}
}

func TestClientRefusesUntrustedSocket(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	for mode, want := range map[os.FileMode]error{0o755: nil, 0o777 | os.ModeSticky: ErrUntrustedSocket} {
		parent := sharedDir(t)
		dir := filepath.Join(parent, "run")
		mustLocal(t, os.Mkdir(dir, 0o755))
		if err := errors.Join(os.Chown(dir, 54321, -1), os.Chmod(parent, mode)); err != nil {
			t.Skip(err)
		}
		var l net.Listener
		var err error
		asUser(t, 54321, 54321, func() { l, err = net.Listen("unix", filepath.Join(dir, "s")) })
		mustLocal(t, err)
		c, err := DialLocal(t.Context(), filepath.Join(dir, "s"))
		if !errors.Is(err, want) {
			t.Errorf("below a directory with mode %v: got %v, want %v", mode, err, want)
		}
		if err == nil {
			c.Close()
		}
		l.Close()
	}
}

func TestAdminSocketFile(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), strings.Repeat("long", 40))
	mustLocal(t, os.Mkdir(dir, 0o700))
	path, admins := filepath.Join(dir, "admin.sock"), new(LocalAdmins)

	mustLocal(t, os.WriteFile(path, nil, 0o600))
	if _, err := admins.Listen(t.Context(), path); err == nil {
		t.Fatal("a regular file was replaced")
	}
	mustLocal(t, os.Remove(path))

	killed, err := admins.Listen(t.Context(), path)
	mustLocal(t, err)
	killed.(*localListener).Listener.(*net.UnixListener).SetUnlinkOnClose(false)
	mustLocal(t, killed.Close())

	serveLocal(t, path, "")
	if _, err := admins.Listen(t.Context(), path); err == nil {
		t.Fatal("a socket in use was replaced")
	}
	if answer := askLocal(t, path); !strings.Contains(answer, "admin local:") {
		t.Errorf("got %q", answer)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v, %v, want mode 0600", info, err)
	}
}

// The principal must survive the Raft log without a new kind or flag, which older members reject.
func TestLocalAdminInLog(t *testing.T) {
	t.Parallel()
	who, err := new(LocalAdmins).principal(LocalPeer{})
	mustLocal(t, err)
	encoded := who.AppendBinary(nil)
	decoded, _, err := policy.DecodePrincipal(encoded)
	if err != nil || decoded != who || !IsLocalAdmin(decoded) || string(encoded[:3]) != "\x02\x02\x00" {
		t.Errorf("got %#v from %x: %v", decoded, encoded, err)
	}
	for _, other := range []policy.Principal{{}, policy.NewSystem("holdfast"), policy.NewHolder(who.Name(), policy.Certificate{Issuer: "a", Serial: "1"}, policy.RoleAdmin, false)} {
		if IsLocalAdmin(other) {
			t.Errorf("%v counts as a local admin", other)
		}
	}
}
