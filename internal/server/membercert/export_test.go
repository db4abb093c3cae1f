package membercert

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/certs"
)

// LoseKeyForTest gets a peer certificate and does not store it, like a member that is killed at
// that moment.
func (r *Renewal) LoseKeyForTest(ctx context.Context) error {
	// Like a real renewal, this must not overlap with the periodic check, which releases the held pin.
	for r.busy.Swap(true) {
		if !wait.For(ctx, time.Millisecond) {
			return ctx.Err()
		}
	}
	defer r.busy.Store(false)
	_, err := r.issue(ctx, certs.PeerProfile)
	return err
}
