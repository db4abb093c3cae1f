package consulagent

import (
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
)

// A restarted server resolves tokens through any other server until its own member is ready.
func TestServerKeepsPolicyWhenPeerReportsWeakerMode(t *testing.T) {
	t.Parallel()
	want := access.ACLSettings{Mode: policy.ACLDeny, KeyList: true}
	a := &Agent{ctx: t.Context(), config: &config.Config{Consul: &config.Consul{Server: true}}}
	a.acl.learned.Store(new(want))
	for _, mode := range []policy.ACLMode{policy.ACLOff, policy.ACLAllow, policy.ACLDeny} {
		a.learnMode(mode)
		if got := *a.acl.learned.Load(); got != want {
			t.Errorf("after a report of mode %v: got %v, want %v", mode, got, want)
		}
	}
}
