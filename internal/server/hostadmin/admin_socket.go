package hostadmin

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
)

// Socket is the open admin socket of a member, a standby or a Consul agent.
type Socket struct {
	Gate *authn.Gate
	Path string // absolute
}

var errAdminSocket = fault.New(fault.Unavailable, "the admin socket cannot be opened")

// OpenSocket opens the admin socket for the data directory dir. It returns nil if the socket
// is disabled. Only a socket that is configured explicitly causes an error if it cannot be opened.
func OpenSocket(ctx context.Context, c *config.Config, env member.Env, dir string, b listeners.Binder, routes authn.Routes) (*Socket, error) {
	path := c.Listen.AdminSocket
	if path == config.NoAdminSocket || path == "" && c.Mode != config.ModeServer {
		return nil, nil
	}
	admins, err := authn.NewLocalAdmins(c.Listen.AdminGroup)
	if err != nil {
		return nil, fmt.Errorf("listen.admin-group: %w", err)
	}
	open := func(path string) (*Socket, error) {
		l, err := listenAdmin(ctx, path, admins.Listen, adminSocketCheck, env.Log)
		if err != nil {
			return nil, err
		}
		gate, err := authn.NewGate(l, authn.GateOptions{
			Side: authn.ClientSide, Routes: routes, Local: admins, Registry: b.Registry, Log: b.Log, Now: b.Now, Refused: b.Refused,
		})
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		env.Log.Info("serving local admins", "socket", path)
		return &Socket{Gate: gate, Path: path}, nil
	}
	if path != "" {
		if path, err = filepath.Abs(path); err != nil {
			return nil, err
		}
		if datadir.Within(dir, path) {
			return nil, errAdminSocket.WithHint("%s is inside the data directory; choose another path with --admin-socket", path)
		}
		s, err := open(path)
		if err != nil {
			return nil, fault.Advise(fmt.Errorf("admin socket %s: %w", path, err),
				errAdminSocket.WithHint("give each process its own --admin-socket, in an existing directory that its user can write to"))
		}
		return s, nil
	}
	if env.ServiceSocket != "" {
		if s, err := open(env.ServiceSocket); err == nil {
			return s, nil
		}
	}
	var s *Socket
	if path, err = defaultAdminSocket(env, dir); err == nil {
		s, err = open(path)
	}
	if err != nil {
		env.Log.Warn("failed to open the default admin socket; continuing without it", "error", err, "hint", "choose a path with --admin-socket, or set it to off")
	}
	return s, nil
}

// defaultAdminSocket returns the path of the admin socket for the data directory dir, and creates
// its directory. The socket is next to the client context that refers to it, so every user of the
// context can see it. It is not in the data directory, because many tools cannot copy a socket.
func defaultAdminSocket(env member.Env, dir string) (string, error) {
	base, err := ContextDir(env, dir)
	if err != nil {
		return "", err
	}
	sum := sha256.Sum256([]byte(dir))
	path, err := filepath.Abs(filepath.Join(base, "holdfast", "run", fmt.Sprintf("%x.sock", sum[:6])))
	if err != nil {
		return "", err
	}
	if strings.ContainsAny(path, ",?#%") {
		return "", fmt.Errorf("%s cannot be written as an endpoint", path)
	}
	return path, os.MkdirAll(filepath.Dir(path), 0o700)
}

// DefaultSockets returns the default admin sockets in a user's configuration directory.
func DefaultSockets(base string) []string {
	paths, _ := filepath.Glob(filepath.Join(base, "holdfast", "run", "*.sock")) // a malformed pattern matches nothing
	return paths
}
