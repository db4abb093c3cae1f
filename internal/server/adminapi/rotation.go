package adminapi

import (
	"cmp"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

func serveRotations(m *mux) {
	rotate := func(c *call, b admintypes.RotationBody) (pkitypes.Rotation, error) { return deref(c.rotate(b)) }
	serve(m, api.RotateClusterCA, rotate)
	serve(m, api.RotateCA, rotate)
	serve(m, api.ClusterRotation, (*call).rotation)
	serve(m, api.CARotation, (*call).rotation)
}

func (c *call) rotation(q api.RotationQuery) (pkitypes.Rotation, error) {
	name, describe := cmp.Or(c.name, "root"), c.Authority.NamedRotation.RotationOf
	if q.Holders {
		describe = c.Authority.NamedRotation.RotationHolders
	}
	answer, err := describe(c.ctx, name)
	if err == nil {
		err = c.Authority.Hosts.AddHosts(c.ctx, name, answer)
	}
	return deref(answer, err)
}

func (c *call) rotate(b admintypes.RotationBody) (*pkitypes.Rotation, error) {
	own, who := c.Authority, c.who
	if c.name != "" {
		to, ok := map[string]pkitypes.Phase{"stage": pkitypes.Staged, "apply": pkitypes.Applied, "finish": pkitypes.Idle, "cancel": pkitypes.Idle}[b.Step]
		if !ok || b.KeepRoot {
			return nil, pkitypes.ErrBadRequest.WithHint("the step must be stage, apply, finish or cancel (got %q), and keepRoot applies only to the cluster CA", b.Step)
		}
		return own.NamedRotation.Rotate(c.ctx, who, pkitypes.RotationStep{Name: c.name, To: to, Cancel: b.Step == "cancel"})
	}
	switch b.Step {
	case "stage":
		if b.KeepRoot && b.RootKey != "" {
			return own.ClusterRotation.StageIssuers(c.ctx, who, []byte(b.RootKey))
		}
		return own.ClusterRotation.Stage(c.ctx, who, b.KeepRoot)
	case "apply":
		return own.ClusterRotation.Apply(c.ctx, who)
	case "finish":
		return own.ClusterRotation.Finish(c.ctx, who)
	case "cancel":
		return own.ClusterRotation.Cancel(c.ctx, who)
	}
	return nil, pkitypes.ErrBadRequest.WithHint("the step must be stage, apply, finish or cancel, not %q", b.Step)
}
