package clustercmd

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/server/node"
)

// Seal sends a request about its keys to the service's own member or standby.
func (p *Service) Seal(ctx context.Context, q admintypes.SealRequest) (s admintypes.SealState, err error) {
	if isStandby, _ := node.HoldsStandby(p.Config.DataDir); isStandby {
		return s, errors.New("--service cannot change the keys of a standby")
	}
	c, err := p.context()
	if err != nil {
		return s, err
	}
	c.Endpoints = c.Endpoints[:min(1, len(c.Endpoints))] // the rest belong to other members
	return adminclient.New(cmdutil.ClientOptions(c)).Seal(ctx, q)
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
