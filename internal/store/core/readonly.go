package core

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

var errReadOnlyNeedsUpgrade = fault.New(fault.Conflict, "cannot make the cluster read-only until the upgrade is finished")

// ErrAlreadyFailedOver is returned for an attempt to fail over to a second cluster, which would
// leave two writable clusters. Clients of other versions match on the error text.
var ErrAlreadyFailedOver = fault.New(fault.Conflict, "another cluster has taken over already")

// ErrOtherCluster is returned to a client that expects a different cluster at this member's
// address. The error kind, fault.Unavailable, causes clients to try the next address.
var ErrOtherCluster = fault.New(fault.Unavailable, "this member belongs to another cluster")

// CheckCluster rejects a request that is intended for another cluster. An id of 0 matches any
// cluster. After a failover, only the cluster ID distinguishes the new cluster from the previous
// cluster, because the certificates and often the addresses are reused.
func (c *Core) CheckCluster(id uint64) error {
	g := c.acquire()
	defer g.release()
	if id != 0 && id != g.machine.ClusterID() {
		return ErrOtherCluster
	}
	return nil
}

// ReadOnly returns the current read-only state, or nil if the cluster accepts writes. The caller
// needs permission to change the read-only state. The read is linearizable.
func (c *Core) ReadOnly(ctx context.Context, who policy.Principal, cluster uint64) (*state.ReadOnly, error) {
	if err := c.mayMakeReadOnly(ctx, who, cluster); err != nil {
		return nil, err
	}
	return c.AppliedReadOnly(), nil
}

// AppliedReadOnly returns the read-only mode in this member's applied state, or nil if it is off.
func (c *Core) AppliedReadOnly() *state.ReadOnly {
	g := c.acquire()
	defer g.release()
	return g.machine.ReadOnly()
}

func (c *Core) mayMakeReadOnly(ctx context.Context, who policy.Principal, cluster uint64) error {
	if err := c.CheckCluster(cluster); err != nil {
		return err
	}
	if err := c.checkRead(ctx, false); err != nil {
		return err
	}
	return c.control(who, policy.MakeReadOnly, "")
}

// MakeReadOnly turns read-only mode on for clients, in favor of successor if that is not empty.
// cluster is the ID of the intended cluster; see CheckCluster. It returns the index of the last Raft
// log entry that can have changed client data.
func (c *Core) MakeReadOnly(ctx context.Context, who policy.Principal, cluster uint64, successor string) (index uint64, err error) {
	change := &state.SetReadOnly{On: true, Successor: successor}
	if err := state.Validate(change); err != nil {
		return 0, err
	}
	r := reopener{c}
	if err := r.admit(ctx, who, cluster, "on"); err != nil {
		return 0, err
	}
	switch index, err = call[uint64](c.base, ctx, c.system, change); {
	case errors.Is(err, state.ErrFeatureLevel):
		return 0, errReadOnlyNeedsUpgrade.WithHint("run `holdfast upgrade status` to check the progress of the upgrade, and `holdfast upgrade finish` to complete it")
	case err != nil || successor == "":
		return index, err
	case index == 0:
		return 0, alreadyFailedOverError(c.AppliedReadOnly())
	}
	return r.confirmFailover(ctx, successor)
}

// MakeWritable turns read-only mode off, unless the mode was requested again after ReadOnly returned
// observed. It returns the index of the entry, or 0 if the cluster is already writable.
func (c *Core) MakeWritable(ctx context.Context, who policy.Principal, cluster uint64, observed state.ReadOnly) (index uint64, err error) {
	r := reopener{c}
	if err := r.admit(ctx, who, cluster, "off"); err != nil {
		return 0, err
	}
	return r.reopen(ctx, observed)
}

func alreadyFailedOverError(r *state.ReadOnly) error {
	if r == nil { // the cluster has become writable again
		return ErrAlreadyFailedOver.WithHint("try again")
	}
	return ErrAlreadyFailedOver.WithHint("the new cluster is at %s. If the failover did not complete or the new cluster is lost, run `holdfast read-only off` on the previous cluster and try again", r.Successor)
}

// FailedOver reports whether this cluster has failed over to another cluster, according to this
// member's applied state.
func (c *Core) FailedOver() bool {
	r := c.AppliedReadOnly()
	return r != nil && r.Successor != ""
}
