package datadir

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/security/keyprovider"
)

// statusPatience is how long a status request waits for a provider.
const statusPatience = 2500 * time.Millisecond

// statusTest is a test of the source on behalf of one or more status requests.
type statusTest struct {
	done  chan struct{} // closed when state and err are set
	state admintypes.SealState
	err   error
}

// status tests the source and returns the state. If a provider delays the test, status says so and
// returns the latest known state, and the test continues in the background.
func (k *Keys) status(ctx context.Context) (admintypes.SealState, error) {
	t := k.queueTest()
	for wait := k.patience; ; wait = k.patience / 10 {
		select {
		case <-t.done:
			return t.state, t.err
		case <-ctx.Done():
			return admintypes.SealState{}, ctx.Err()
		case <-k.ctx.Done():
			return admintypes.SealState{}, errClosed
		case <-time.After(wait):
		}
		if p := k.d.env.calls.awaited(); p != nil {
			return k.stateWithout(p), nil
		}
	}
}

// queueTest returns a test that has not begun yet. Requests share that test, so that they do not
// pile up behind a hung provider.
func (k *Keys) queueTest() *statusTest {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.queued != nil {
		return k.queued
	}
	t := &statusTest{done: make(chan struct{})}
	k.queued = t
	k.goLocked(func() {
		defer close(t.done)
		k.change.Lock()
		defer k.change.Unlock()
		k.mu.Lock()
		k.queued = nil
		k.mu.Unlock()
		t.state, t.err = k.perform(admintypes.SealRequest{Op: admintypes.SealStatus})
	})
	return t
}

// stateWithout returns the state while a provider has not answered.
func (k *Keys) stateWithout(p keyprovider.Provider) admintypes.SealState {
	k.survey()
	s := k.State()
	for i, slot := range s.Slots {
		s.Slots[i].Unavailable = slot.Unavailable || slot.Key == p.ID()
	}
	if !slices.ContainsFunc(s.Problems, func(p admintypes.SealProblem) bool { return p.Reason == problem.KeyProviderUnavailable.Reason }) {
		s.Problems = slices.Insert(s.Problems, 0, admintypes.SealProblem{
			Reason: problem.KeyProviderUnavailable.Reason,
			Text:   fmt.Sprintf("%s did not answer within %v, so the test of the configured source is not complete", p, k.patience),
			Hint:   "check the provider before you restart the member; `holdfast seal verify` waits for the result of the test",
		})
	}
	return s
}
