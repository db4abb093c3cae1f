package authority

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

// hookedContext calls hook whenever a request checks whether it has been canceled, which it does
// before each read and each proposal.
type hookedContext struct {
	context.Context
	hook func()
}

func (c hookedContext) Err() error {
	c.hook()
	return c.Context.Err()
}

func (h *house) setRole(verb access.Verb, name string, role policy.BuiltinRole) {
	h.t.Helper()
	subject := &access.Subject{Name: name, Roles: []policy.BuiltinRole{role}}
	_, err := h.o.Core.Access.Change(h.t.Context(), h.admin, access.Change{Ops: []access.Op{{Verb: verb, Object: subject}}})
	h.check(errors.Join(err, h.SubjectsChanged(h.t.Context())))
}

// TestDelegatedCommit changes a subject at every step of its request. The request must commit
// nothing once the subject has lost its role, and must succeed if another subject changes.
func TestDelegatedCommit(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	pat := policy.NewHolder("pat", policy.Certificate{Issuer: "bb", Serial: "02"}, policy.RoleClient, false)
	h.setRole(access.Create, "pat", policy.CAOperatorRole)
	h.setRole(access.Create, "other", policy.CAOperatorRole)
	exists := func(name string) bool {
		_, err := h.Directory.Lookup(t.Context(), name)
		return err == nil
	}
	refused := 0
	for step, committed := 1, false; !committed; step++ {
		for _, changed := range []string{"pat", "other"} {
			name, calls := fmt.Sprintf("%s-%d", changed, step), 0
			ctx := hookedContext{t.Context(), func() {
				if calls++; calls == step {
					committed = exists(name)
					h.setRole(access.Update, changed, policy.OperatorRole)
				}
			}}
			_, err := h.Lifecycle.Create(ctx, pat, CreateRequest{Name: name, Mode: pkitypes.ModeSelfSigned})
			switch {
			case calls < step:
				t.Fatalf("the request has only %d steps, and none follows its commit", calls)
			case changed == "other" && err != nil:
				t.Errorf("step %d: a change to another subject made the request fail: %v", step, err)
			case changed == "pat" && !committed:
				if refused++; !errors.Is(err, state.ErrPermissionDenied) || exists(name) {
					t.Errorf("step %d: after the loss of the role, the error is %v and the CA exists: %v", step, err, exists(name))
				}
			}
			h.setRole(access.Update, changed, policy.CAOperatorRole)
		}
	}
	if refused < 3 {
		t.Errorf("only %d steps precede the commit", refused)
	}
}
