package member

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"net"
	"net/http"
	"syscall"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/listeners"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/peerapi"
)

// Dialer returns the dialer for connections to other members.
func (m *Member) Dialer() peerapi.Dialer {
	d := peerapi.NewDialer(m.Config, m.Registry, m.TLS.Peer)
	d.Enrolled = m.TLS.Enrolled
	return d
}

// Creator returns what creates the member in an empty data directory.
func (m *Member) Creator() *bootstrap.Creator {
	return &bootstrap.Creator{Config: m.Config, Data: m.Data, Env: m.AuthnEnv(), Peers: m.Dialer()}
}

// Binder returns the Binder that opens the member's sockets. It records refused handshakes if the
// audit log is open.
func (m *Member) Binder() listeners.Binder {
	b := listeners.Binder{Registry: m.Registry, Log: m.Log, Now: m.Env.Now, Turns: m.Env.Turns, Sockets: ListenConfig(m.Config)}
	if m.Record != nil {
		b.Refused = m.NoteRefusal
	}
	return b
}

// TryPorts returns an error if the member's ports cannot be opened. A new member must check its
// ports before joining. Otherwise, the join token would be consumed, and the cluster would be left
// with a member that never starts.
func TryPorts(ctx context.Context, c *config.Config) error {
	l := c.Listen
	for _, urls := range []config.URLs{l.Peer, l.Client, l.HTTP, l.Metrics, l.Public, l.PKI} {
		sockets, err := authn.PlanSockets(urls.Strings())
		if err != nil {
			return err
		}
		for _, s := range sockets {
			if s.Network == "unix" {
				continue // listening would replace the socket file
			}
			opened, err := s.Listen(ctx, ListenConfig(c))
			if err != nil {
				return err
			}
			if err := opened.Close(); err != nil {
				return err
			}
		}
	}
	return nil
}

// ListenConfig returns a ListenConfig with the configured socket options.
func ListenConfig(c *config.Config) *net.ListenConfig {
	reusePort, reuseAddress := c.Listen.ReusePort, c.Listen.ReuseAddress
	if !reusePort && !reuseAddress {
		return nil
	}
	return &net.ListenConfig{Control: func(network, _ string, raw syscall.RawConn) error {
		if network == "unix" {
			return nil
		}
		var inner error
		err := raw.Control(func(fd uintptr) { inner = setReuse(fd, reusePort, reuseAddress) })
		return errors.Join(err, inner)
	}}
}

// NewWebServer returns a server with the configured limits.
func NewWebServer(h http.Handler, side authn.Side, c *config.Config, log *slog.Logger) *http.Server {
	streams := c.Limits.MaxConcurrentStreams
	if streams == math.MaxUint32 {
		streams = listeners.WebStreams
	}
	return listeners.NewWebServer(h, side, int(min(streams, math.MaxInt32)), log)
}
