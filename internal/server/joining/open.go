package joining

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
)

func creatorOf(m *member.Member) *bootstrap.Creator {
	return &bootstrap.Creator{Config: m.Config, Data: m.Data, Env: m.AuthnEnv(), Peers: m.Dialer()}
}

// create bootstraps or joins a cluster for a member whose data directory is empty.
func create(ctx context.Context, c *bootstrap.Creator) (*bootstrap.Member, error) {
	if c.Config.Joins() {
		if err := member.TryPorts(ctx, c.Config); err != nil {
			return nil, err
		}
	}
	return c.Member(ctx)
}

// OpenServer opens the log of a member of `holdfast server`, or creates the member. If newMember
// is nil, a new member bootstraps a cluster alone or joins with a token.
func OpenServer(ctx context.Context, m *member.Member, newMember func(context.Context, *bootstrap.Creator) (*bootstrap.Member, error)) (err error) {
	if newMember == nil {
		newMember = create
	}
	if m.Force, err = forceRequested(m.Disk); err != nil {
		return err
	}
	return m.Open(ctx, func(ctx context.Context) (*bootstrap.Member, error) { return newMember(ctx, creatorOf(m)) })
}

// OpenEtcd opens the log of a member of `holdfast etcd`, or creates the member, possibly from
// etcd's files.
func OpenEtcd(ctx context.Context, m *member.Member) (e *EtcdDir, err error) {
	if m.Force, err = forceRequested(m.Disk); err != nil {
		return nil, err
	}
	e = &EtcdDir{Member: m, creator: creatorOf(m)}
	if m.Force != m.Config.Bootstrap.ForceNewCluster { // an import of etcd's data must ignore the flag too
		e.creator.Config = new(*m.Config)
		e.creator.Config.Bootstrap.ForceNewCluster = false
	}
	err = e.open(ctx, func(ctx context.Context) (*bootstrap.Member, error) { return create(ctx, e.creator) })
	if errors.Is(err, bootstrap.ErrOthersAnswer) {
		err = disarmForce(m.Disk, err)
	}
	return e, err
}

// OpenConsul opens the log of a Consul server. If created is not nil, OpenConsul creates that
// member instead, and sets aside the data of a member that the cluster has removed.
func OpenConsul(ctx context.Context, m *member.Member, created *bootstrap.Member) (err error) {
	if created != nil {
		if err := m.Data.SetAsideMember(m.Env.Now()); err != nil {
			return err
		}
	}
	if m.Force, err = forceRequested(m.Disk); err != nil {
		return err
	}
	return m.Open(ctx, func(context.Context) (*bootstrap.Member, error) { return created, nil })
}
