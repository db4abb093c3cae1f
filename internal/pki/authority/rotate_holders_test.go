package authority

import (
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

func TestRotationHolders(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	h.o.KeepRootKey = func([]byte) error { return nil }
	h.create("web")
	for name, profile := range map[string]string{"web": "client", "client": ""} {
		awake, asleep := h.issue(name, profile, "awake", 0), h.renew(h.issue(name, profile, "asleep", 0))
		if name == "web" {
			h.replace(name, pkitypes.Staged, pkitypes.Applied)
		} else {
			_, err := h.ClusterRotation.Stage(ctx, h.admin, false)
			h.check(err)
			_, err = h.ClusterRotation.Apply(ctx, h.admin)
			h.check(err)
			h.follow()
		}
		h.renew(awake)
		r, err := h.NamedRotation.RotationHolders(ctx, name)
		h.check(err)
		if r.Unrenewed != 1 || r.First[0].Serial != asleep.SerialNumber.Text(16) {
			t.Errorf("%s: %+v", name, r)
		}
		if trust, err := h.Describer.Trust(ctx, name); err != nil || trust.Replaced == "" {
			t.Errorf("%s: hosts are not told to renew: %v", name, err)
		}
	}
	_, err := h.node(manager(h.create("swarm").Certificate()), "swarm", thisSwarm, "n1")
	h.check(err)
	if r, err := h.NamedRotation.RotationHolders(ctx, "swarm"); err != nil || !slices.Equal(r.Swarms, []string{thisSwarm}) {
		t.Errorf("%+v, %v", r, err)
	}
}
