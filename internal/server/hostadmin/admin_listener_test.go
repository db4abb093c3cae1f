//go:build linux

package hostadmin

import (
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestAdminListenerRecreatesItsSocket(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, log := filepath.Join(t.TempDir(), "run"), new(testkit.Log)
	path := filepath.Join(dir, "admin.sock")
	must(errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o777)))
	l, err := listenAdmin(t.Context(), path, new(authn.LocalAdmins).Listen, time.Millisecond, slog.New(slog.NewTextHandler(log, nil)))
	must(err)
	defer l.Close()
	accepted := make(chan error, 4)
	go func() {
		for {
			c, err := l.Accept()
			if accepted <- err; err != nil {
				return
			}
			c.Close()
		}
	}()
	logged := func(text string, times int) {
		t.Helper()
		testkit.Until(t, text, func() bool { return strings.Count(log.String(), text) == times })
	}
	serves := func(recreations int) {
		t.Helper()
		logged("has been created again", recreations)
		c, err := authn.DialLocal(t.Context(), path)
		must(err)
		must(errors.Join(<-accepted, c.Close()))
	}
	must(os.Remove(path))
	serves(1)

	// The directory disappears, and at first something else has its name.
	l.mu.Lock()
	err = errors.Join(os.RemoveAll(dir), os.Symlink("nowhere", dir))
	l.mu.Unlock()
	must(err)
	logged("cannot be created again", 1)
	must(os.Remove(dir))
	serves(2)
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o755 {
		t.Errorf("the new directory: %v, %v", info, err)
	}

	must(l.Close())
	if err := <-accepted; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Accept after Close: %v", err)
	}
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket after Close: %v", err)
	}
}
