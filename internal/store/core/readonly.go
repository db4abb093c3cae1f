package core

import (
	"context"
	"errors"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

var errReadOnlyEarly = fault.New(fault.Conflict, "an upgrade has to be finished before the cluster can be made read-only")

// ErrSucceeded refuses that a second cluster takes over: clients could write to both.
var ErrSucceeded = fault.New(fault.Conflict, "another cluster has taken over already")

// ErrOtherCluster answers who looks for another cluster at the address of this member. Its kind makes clients ask the next address.
var ErrOtherCluster = fault.New(fault.Unavailable, "this member belongs to another cluster")

// CheckCluster refuses a request that is meant for another cluster; 0: it is meant for whichever is asked. A cluster that takes over has the
// certificates of the former one, and often its addresses too, so that only the id tells them apart.
func (c *Core) CheckCluster(id uint64) error {
	g := c.acquire()
	defer g.release()
	if id != 0 && id != g.machine.ClusterID() {
		return ErrOtherCluster
	}
	return nil
}

// ReadOnly returns the current read-only state to a caller who may change it; nil if the cluster
// accepts writes. The read is linearizable.
func (c *Core) ReadOnly(ctx context.Context, who policy.Principal, cluster uint64) (*state.ReadOnly, error) {
	if err := c.mayMakeReadOnly(ctx, who, cluster); err != nil {
		return nil, err
	}
	g := c.acquire()
	defer g.release()
	return g.machine.ReadOnly(), nil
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

// SetReadOnly makes the cluster read-only for clients, or ends that; cluster is the one that is meant, see CheckCluster. It returns the last
// entry of the log that can have changed what clients have stored.
func (c *Core) SetReadOnly(ctx context.Context, who policy.Principal, cluster uint64, r *state.SetReadOnly) (index uint64, err error) {
	if err := state.Validate(r); err != nil {
		return 0, err
	}
	if err := c.mayMakeReadOnly(ctx, who, cluster); err != nil {
		return 0, err
	}
	subject := "off"
	if r.On {
		subject = "on"
	}
	if err := c.commitAudit(who, policy.MakeReadOnly.String(), subject); err != nil {
		return 0, err
	}
	index, err = call[uint64](c.base, ctx, c.system, r)
	if err == nil && index == 0 {
		return 0, c.succeeded()
	}
	if errors.Is(err, state.ErrFeatureLevel) {
		err = errReadOnlyEarly.WithHint("`holdfast upgrade status` says how far it is, `holdfast upgrade finish` finishes it")
	}
	return index, err
}

func (c *Core) succeeded() error {
	g := c.acquire()
	defer g.release()
	r := g.machine.ReadOnly()
	if r == nil { // writable again meanwhile
		return ErrSucceeded.WithHint("try again")
	}
	return ErrSucceeded.WithHint("it is at %s. If it did not take over, or is lost: `holdfast read-only off` on the former cluster, and try again", r.Successor)
}

// TakenOver reports whether another cluster has taken over from this cluster, as far as this member has applied.
func (c *Core) TakenOver() bool {
	g := c.acquire()
	defer g.release()
	r := g.machine.ReadOnly()
	return r != nil && r.Successor != ""
}
