package hostadmin

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
)

// adminSocketCheck is the interval at which a process checks that its admin socket still exists.
const adminSocketCheck = 5 * time.Second

// adminListener is a listener that creates its socket again if the file is deleted, for example by
// a program that cleans temporary directories.
type adminListener struct {
	path    string
	dirMode fs.FileMode // used if the directory is deleted too
	addr    net.Addr
	listen  func(context.Context, string) (net.Listener, error)
	log     *slog.Logger
	stop    context.CancelFunc
	watcher sync.WaitGroup

	mu      sync.Mutex
	changed *sync.Cond   // signals a change of current or closed
	current net.Listener // nil while the socket cannot be created
	closed  bool
}

// listenAdmin creates the socket at path with listen, and checks it at the given interval until the
// listener is closed.
func listenAdmin(ctx context.Context, path string, listen func(context.Context, string) (net.Listener, error), interval time.Duration, log *slog.Logger) (*adminListener, error) {
	first, err := listen(ctx, path)
	if err != nil {
		return nil, err
	}
	l := &adminListener{path: path, dirMode: 0o700, addr: first.Addr(), listen: listen, log: log, current: first}
	if dir, err := os.Stat(filepath.Dir(path)); err == nil {
		l.dirMode |= dir.Mode().Perm() & 0o055 // the admin group needs to reach the socket, but not to replace it
	}
	l.changed = sync.NewCond(&l.mu)
	ctx, l.stop = context.WithCancel(context.WithoutCancel(ctx))
	l.watcher.Go(func() {
		for range wait.Every(ctx, interval) {
			l.restore(ctx)
		}
	})
	return l, nil
}

// restore creates the socket again if its file is missing. It logs only the first of a series of
// failures.
func (l *adminListener) restore(ctx context.Context) {
	l.mu.Lock()
	defer l.mu.Unlock()
	previous := l.current
	if previous != nil {
		if _, err := os.Lstat(l.path); !errors.Is(err, fs.ErrNotExist) {
			return
		}
		l.current = nil
		previous.Close() // it must come first, because it removes the file at the path
	}
	var next net.Listener
	err := l.restoreDir()
	if err == nil {
		next, err = l.listen(ctx, l.path)
	}
	if err == nil {
		l.current = next
		l.changed.Broadcast()
		l.log.Warn("the admin socket was deleted and has been created again", "socket", l.path, "hint", "exclude its directory from the cleanup of temporary files")
	} else if previous != nil {
		l.log.Warn("the admin socket was deleted and cannot be created again; retrying", "socket", l.path, "error", err,
			"hint", "create its directory, and allow this process's user to write to it")
	}
}

func (l *adminListener) restoreDir() error {
	dir := filepath.Dir(l.path)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(dir, l.dirMode); err != nil {
		return err
	}
	return os.Chmod(dir, l.dirMode) // regardless of the umask
}

// await returns the current socket, and waits while there is none. It returns nil after Close.
func (l *adminListener) await() net.Listener {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.current == nil && !l.closed {
		l.changed.Wait()
	}
	return l.current
}

// Accept implements net.Listener.
func (l *adminListener) Accept() (net.Conn, error) {
	for socket := l.await(); socket != nil; socket = l.await() {
		if c, err := socket.Accept(); !errors.Is(err, net.ErrClosed) {
			return c, err
		}
	}
	return nil, net.ErrClosed
}

// Addr implements net.Listener.
func (l *adminListener) Addr() net.Addr { return l.addr }

// Close implements net.Listener.
func (l *adminListener) Close() error {
	l.stop()
	l.watcher.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	last := l.current
	l.current, l.closed = nil, true
	l.changed.Broadcast()
	if last == nil {
		return nil
	}
	return last.Close()
}
