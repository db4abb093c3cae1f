package node

import (
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/store/replica"
)

// next returns the pending move of this member to another cluster, or nil if there is none.
func (d *disk) next(o replica.StoreOptions) (*bootstrap.Next, error) {
	next, err := bootstrap.LoadNext(d.data)
	if err != nil || next == nil {
		return nil, err
	}
	if d.config.Mode != config.ModeServer {
		return nil, d.errOtherMode(config.ModeServer)
	}
	if d.data.Renewed() {
		return next, nil
	}
	store, err := replica.Open(o)
	if err != nil {
		return nil, err
	}
	cluster, term := store.Cluster(), store.Term()
	if err := store.Close(); err != nil {
		return nil, err
	}
	switch {
	case cluster == next.Answer.Cluster: // already moved; a crash left the file behind
	case cluster != next.Left || term != next.Term: // an earlier version, unaware of the file, has run the member
		d.env.Log.Error("this member was about to join another cluster but has been used since, so it stays in its current cluster", "cluster", HexID(cluster), "other", HexID(next.Answer.Cluster),
			"hint", "run `holdfast ctl member remove "+HexID(next.Answer.Member)+"` on the other cluster to remove the member that was added there")
	default:
		return next, nil
	}
	return nil, bootstrap.ForgetNext(d.data)
}

// becomeNext replaces this member, whose cluster is empty, with a member of another cluster. If a
// crash interrupts the replacement, the operation is repeated at the next startup.
func (d *disk) becomeNext(o replica.StoreOptions, next *bootstrap.Next) error {
	if next == nil {
		return nil
	}
	if err := d.data.Renew(); err != nil {
		return err
	}
	f, err := next.Adopt(d.data, d.env.Log)
	if err != nil {
		return err
	}
	if err := d.create(o, f); err != nil {
		return err
	}
	for _, step := range []func() error{d.keepInfo, d.data.Filled, func() error { return bootstrap.ForgetNext(d.data) }} {
		if err := step(); err != nil {
			return err
		}
	}
	d.env.Log.Info("this host has left its unused cluster and joined another cluster", "left", HexID(next.Left), "joined", HexID(f.Cluster), "member", HexID(f.Member))
	return nil
}
