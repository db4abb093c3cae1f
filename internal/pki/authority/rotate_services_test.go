package authority

import (
	"errors"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

func (h *house) replace(name string, steps ...pkitypes.Phase) (r *pkitypes.Rotation) {
	h.t.Helper()
	for _, to := range steps {
		var err error
		r, err = h.NamedRotation.Rotate(h.t.Context(), h.admin, pkitypes.RotationStep{Name: name, To: to})
		h.check(err)
	}
	return r
}

func TestServicesRootReplaced(t *testing.T) {
	t.Parallel()
	h, ctx := newHouse(t), t.Context()
	for _, name := range []string{"db", "web"} {
		_, err := h.Lifecycle.Create(ctx, h.admin, CreateRequest{Name: name, Mode: pkitypes.ModeInternal})
		h.check(err)
	}
	lookup := func(name string) *CA {
		t.Helper()
		n, err := h.Directory.Lookup(ctx, name)
		h.check(err)
		return n
	}
	// want checks how many roots are trusted, and whose list belongs to which authority.
	want := func(roots int, above map[string]string) {
		t.Helper()
		h.check(h.Maintain(ctx))
		if list, err := h.Directory.Anchors(ctx, lookup("services")); err != nil || len(list) != roots {
			t.Fatalf("%d roots, want %d: %v", len(list), roots, err)
		}
		for name, root := range above {
			if i, err := h.Describer.Describe(ctx, lookup(name)); err != nil || i.Above != root {
				t.Fatalf("%s is not below %q: %+v, %v", name, root, i, err)
			}
			if root != "" {
				h.check(lookup(name).Certificate().CheckSignatureFrom(lookup(root).Certificate()))
				h.revoked(lookup(root))
			}
		}
	}
	if _, err := h.NamedRotation.Rotate(ctx, policy.Principal{}, pkitypes.RotationStep{Name: "services", To: pkitypes.Staged}); !errors.Is(err, errNotAdmin) {
		t.Errorf("by nobody: %v", err)
	}
	if r := h.replace("services", pkitypes.Staged); !slices.Equal(r.Below, []string{"db", "web"}) {
		t.Errorf("%+v", r)
	}
	for step, refusal := range map[pkitypes.RotationStep]error{
		{Name: "services", To: pkitypes.Staged}: pkitypes.ErrRotating, {Name: "services", To: pkitypes.Applied}: pkitypes.ErrNotRotating, {Name: "services", Cancel: true}: pkitypes.ErrNotRotating,
		{Name: "services.0", To: pkitypes.Staged}: pkitypes.ErrBadRequest,
	} {
		if _, err := h.NamedRotation.Rotate(ctx, h.admin, step); !errors.Is(err, refusal) {
			t.Errorf("%v: %v", step, err)
		}
	}
	h.now = h.now.Add(2 * defaultCRLLife)
	h.sign("web", "a.example.com")
	h.replace("db", pkitypes.Staged, pkitypes.Applied, pkitypes.Idle)
	h.replace("web", pkitypes.Staged, pkitypes.Applied)
	want(2, map[string]string{"db": "services", "web": "services", "web.0": "services.0"})
	h.replace("web", pkitypes.Idle)
	want(1, map[string]string{"web": "services"})
	if key, err := h.row(ctx, secretKey("root/services.0")); err != nil || key != nil {
		t.Errorf("the former key is still there: %v", err)
	}
	if r := h.replace("services", pkitypes.Staged, pkitypes.Idle); r.Phase != pkitypes.Idle || r.Generation != 2 {
		t.Errorf("%+v", r)
	}
	want(1, map[string]string{"web": ""})
}
