package core

import (
	"testing"

	"holdfast.dev/holdfast/internal/security/policy"
)

// The generation has no state machine, so a read would panic, as it does with a closed engine.
func TestHandshakeAfterReleaseReadsNothing(t *testing.T) {
	t.Parallel()
	var c currentMachine
	g := newGeneration(nil)
	c.current.Store(g)
	g.retire()

	_, err := c.Revoked(policy.Certificate{Issuer: "issuer", Serial: "1"})
	want(t, err, ErrStopped)
	_, err = c.AuthorityRow([]byte("row"))
	want(t, err, ErrStopped)
}
