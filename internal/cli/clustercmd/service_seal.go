package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/service"
)

// Seal sends a request about its keys to the service's own member or standby.
func (p *Service) Seal(ctx context.Context, q admintypes.SealRequest) (admintypes.SealState, error) {
	c, err := p.sealContext()
	if err != nil {
		return admintypes.SealState{}, err
	}
	return api.Seal.Call(ctx, adminclient.New(cmdutil.ClientOptions(c)), q)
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
	if isStandby, _ := failover.HoldsStandby(p.Config.DataDir); isStandby {
		return contexts.Context{}, cmdutil.WithHint(errors.New("the service's standby has no admin socket"), "check listen.admin-socket in "+packagedConfig+", and restart the service")
	}
	c, err := p.context()
	c.Endpoints = c.Endpoints[:min(1, len(c.Endpoints))] // the rest belong to other members
	return c, err
}

// CheckQuorum returns an error if a restart of the service would stop writes only because other
// members are unreachable.
func (p *Service) CheckQuorum(ctx context.Context) error {
	if isStandby, _ := failover.HoldsStandby(p.Config.DataDir); isStandby {
		return nil
	}
	s, err := p.status(ctx)
	if err != nil {
		return err
	}
	return checkQuorum(s)
}

// CheckRestart is like CheckQuorum, but also returns an error if the service could not open its
// keyring again. The running process cannot tell, because it has only copies of its settings.
func (p *Service) CheckRestart(ctx context.Context) error {
	if err := p.checkKey(ctx); err != nil {
		return err
	}
	return p.CheckQuorum(ctx)
}

// checkKeyFlag makes `holdfast server` exit after it has opened its keyring.
const checkKeyFlag = "check-key"

func (p *Service) checkKey(ctx context.Context) error {
	err := p.Rehearse(ctx, "--"+checkKeyFlag)
	if err == nil {
		return nil
	}
	hint := cmp.Or(cmdutil.HintOf(err), "restore the key or its setting")
	if name, ok := strings.CutPrefix(p.Config.Seal.KEK, "credential:"); ok && p.Running {
		hint += ". Until the service stops, the credential that it started with is in " + filepath.Join("/run/credentials", service.Name, name)
	}
	return cmdutil.WithHint(fmt.Errorf("%s must not be restarted, because a test start did not open its keyring: %v", service.Name, err), hint)
}

// CheckServiceKey tests whether this host's service would open its keyring at the next start. The
// result checked is false unless the caller is root and that keyring has the given fingerprint.
func CheckServiceKey(ctx context.Context, fingerprint string) (checked bool, err error) {
	c := ServiceDefaults()
	if c == nil || os.Geteuid() != 0 || !service.Booted() {
		return false, nil
	}
	local := &Service{Unit: &service.Unit{ConfigDir: contexts.ServiceDir}, Config: c}
	if s, err := local.Seal(ctx, admintypes.SealRequest{Op: admintypes.SealProgress}); err != nil || s.Fingerprint != fingerprint {
		return false, nil
	}
	if local.Unit, err = service.Open(ctx, service.System()); err != nil {
		return true, fmt.Errorf("cannot test the next start of %s: %w", service.Name, err)
	}
	return true, errors.Join(local.checkKey(ctx), local.Close())
}
