package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/node"
)

// Seal sends a request about its keys to the service's own member or standby.
func (p *Service) Seal(ctx context.Context, q admintypes.SealRequest) (admintypes.SealState, error) {
	c, err := p.sealContext()
	if err != nil {
		return admintypes.SealState{}, err
	}
	return adminclient.New(cmdutil.ClientOptions(c)).Seal(ctx, q)
}

// sealContext returns a context with only the service's own endpoint. It prefers the admin socket,
// because a standby has no other endpoint.
func (p *Service) sealContext() (contexts.Context, error) {
	if socket := cmp.Or(p.Config.Listen.AdminSocket, contexts.ServiceSocket); socket != config.NoAdminSocket {
		if !filepath.IsAbs(socket) {
			socket = filepath.Join(p.WorkingDir, socket)
		}
		if _, err := os.Stat(socket); err == nil {
			return contexts.Context{Endpoints: []string{contexts.SocketScheme + socket}}, nil
		}
	}
	if isStandby, _ := node.HoldsStandby(p.Config.DataDir); isStandby {
		return contexts.Context{}, cmdutil.WithHint(errors.New("the service's standby has no admin socket"), "check listen.admin-socket in "+packagedConfig+", and restart the service")
	}
	c, err := p.context()
	c.Endpoints = c.Endpoints[:min(1, len(c.Endpoints))] // the rest belong to other members
	return c, err
}

// CheckRestart returns an error if a restart of the service would stop writes only because other
// members are unreachable.
func (p *Service) CheckRestart(ctx context.Context) error {
	if isStandby, _ := node.HoldsStandby(p.Config.DataDir); isStandby {
		return nil
	}
	s, err := p.status(ctx)
	if err != nil {
		return err
	}
	return checkSafeRestart(s)
}
