package joining

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
)

// Create bootstraps a cluster alone or joins one, for a member whose data directory is empty.
func Create(ctx context.Context, c *bootstrap.Creator) (*bootstrap.Member, error) {
	if c.Config.Joins() {
		if err := member.TryPorts(ctx, c.Config); err != nil {
			return nil, err
		}
	}
	return c.Member(ctx)
}

// Open opens the log of a member, or creates the member that create returns.
func Open(ctx context.Context, d *member.Disk, create func(context.Context) (*bootstrap.Member, error)) (err error) {
	if d.Force, err = forceRequested(d); err != nil {
		return err
	}
	return d.Open(ctx, create)
}

// OpenOrImport is like Open, but may create the member from etcd's files.
func (e *EtcdDir) OpenOrImport(ctx context.Context) (err error) {
	if e.Force, err = forceRequested(e.Disk); err != nil {
		return err
	}
	if e.Force != e.Config.Bootstrap.ForceNewCluster { // an import of etcd's data must ignore the flag too
		e.Creator.Config = new(*e.Config)
		e.Creator.Config.Bootstrap.ForceNewCluster = false
	}
	err = e.open(ctx, func(ctx context.Context) (*bootstrap.Member, error) { return Create(ctx, e.Creator) })
	if errors.Is(err, bootstrap.ErrOthersAnswer) {
		err = disarmForce(e.Disk, err)
	}
	return err
}
