package member

import (
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/store/replica"
)

// next returns the pending move of this member to another cluster, or nil if there is none.
func (d *Disk) next(o replica.StoreOptions) (*bootstrap.Next, error) {
	next, err := bootstrap.LoadNext(d.Data)
	if err != nil || next == nil {
		return nil, err
	}
	if d.Config.Mode != config.ModeServer {
		return nil, d.errOtherMode(config.ModeServer)
	}
	if d.Data.Renewed() {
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
		d.Env.Log.Error("this member was about to join another cluster but has been used since, so it stays in its current cluster", "cluster", admintypes.HexID(cluster), "other", admintypes.HexID(next.Answer.Cluster),
			"hint", "run `holdfast member remove "+admintypes.HexID(next.Answer.Member)+"` on the other cluster to remove the member that was added there")
	default:
		return next, nil
	}
	return nil, bootstrap.ForgetNext(d.Data)
}

// becomeNext replaces this member, whose cluster is empty, with a member of another cluster. If a
// crash interrupts the replacement, the operation is repeated at the next startup.
func (d *Disk) becomeNext(o replica.StoreOptions, next *bootstrap.Next) error {
	if next == nil {
		return nil
	}
	if err := d.Data.Renew(); err != nil {
		return err
	}
	f, err := next.Adopt(d.Data, d.Env.Log)
	if err != nil {
		return err
	}
	if err := d.create(o, f); err != nil {
		return err
	}
	for _, step := range []func() error{d.KeepInfo, d.Data.Filled, func() error { return bootstrap.ForgetNext(d.Data) }} {
		if err := step(); err != nil {
			return err
		}
	}
	d.Env.Log.Info("this host has left its unused cluster and joined another cluster", "left", admintypes.HexID(next.Left), "joined", admintypes.HexID(f.Cluster), "member", admintypes.HexID(f.Member))
	return nil
}
