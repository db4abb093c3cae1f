package node

import (
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/store/replica"
)

// next returns what this member becomes at this start, in another cluster; nil: it stays what it is.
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
	case cluster == next.Answer.Cluster: // it was made, and a crash has kept the file
	case cluster != next.Left || term != next.Term: // an earlier version has started the member, which knows nothing of the file
		d.env.Log.Error("this member was to join another cluster, but was used since: it stays in its own", "cluster", HexID(cluster), "other", HexID(next.Answer.Cluster),
			"hint", "`holdfast ctl member remove "+HexID(next.Answer.Member)+"` on the other cluster removes the member that was added for it there")
	default:
		return next, nil
	}
	return nil, bootstrap.ForgetNext(d.data)
}

// becomeNext makes a member of another cluster in the place of this one, whose cluster holds nothing. A crash on the way changes nothing: the
// next start does it again.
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
	d.env.Log.Info("this host has left its own cluster, which nobody used", "left", HexID(next.Left), "joined", HexID(f.Cluster), "member", HexID(f.Member))
	return nil
}
