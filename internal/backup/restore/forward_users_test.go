package restore

import (
	"testing"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

func TestReadPermissionStaysRevoked(t *testing.T) {
	t.Parallel()
	permission := state.Permission{Span: storage.KeySpan([]byte("secret")), Read: true}
	f := newFormer(t)
	f.do(&state.AuthChange{Op: state.RoleAdd, Role: "app"}, &state.AuthChange{Op: state.RoleGrant, Role: "app", Permission: permission})
	f.mark()
	f.do(&state.AuthChange{Op: state.RoleRevoke, Role: "app", Permission: permission})
	for how, read := range readers() {
		if got, ok := f.restore(read, false).m.Auth().Role("app"); !ok || len(got) != 0 {
			t.Errorf("%s: role = %+v, %t; want a role without permissions", how, got, ok)
		}
	}
}
