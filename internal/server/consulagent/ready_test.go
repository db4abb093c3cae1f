package consulagent

import (
	"context"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// lateToken is a store in which the initial management token appears just after the first call.
type lateToken struct {
	consulapi.Store
	a *Agent
}

func (s lateToken) MayRestoreConsul(context.Context, policy.Principal) error {
	if s.a.aclsPrepared() {
		return nil
	}
	close(s.a.acl.prepared)
	return state.ErrTokenNotFound
}

func (s lateToken) CopyConsul(ctx context.Context, who policy.Principal, _ bool, _ func(context.Context, *state.ConsulCopy) error) error {
	return s.MayRestoreConsul(ctx, who)
}

func TestSnapshotsWaitForTheInitialToken(t *testing.T) {
	t.Parallel()
	starting := func() readyStore {
		a := &Agent{config: &config.Config{Consul: &config.Consul{}}, acl: aclState{prepared: make(chan struct{})}}
		return readyStore{lateToken{a: a}, a}
	}
	if err := starting().MayRestoreConsul(t.Context(), policy.Principal{}); err != nil {
		t.Errorf("restore: %v", err)
	}
	if err := starting().CopyConsul(t.Context(), policy.Principal{}, false, nil); err != nil {
		t.Errorf("save: %v", err)
	}
}
