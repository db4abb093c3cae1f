package standby

import (
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// TestTakeOverEnded: who asks for a take-over when Run has ended, or ends by itself, gets an answer.
func TestTakeOverEnded(t *testing.T) {
	t.Parallel()
	done, broken := &admintypes.TakenOver{Cluster: "1"}, errors.New("broken")
	for _, want := range []outcome{{taken: done}, {err: broken}, {err: errStopped}} {
		f := &Follower{requests: make(chan request), ended: make(chan struct{})}
		if !errors.Is(want.err, errStopped) {
			f.result = want
		}
		go close(f.ended)
		if got, err := f.TakeOver(t.Context(), admintypes.TakeOver{}); got != want.taken || !errors.Is(err, want.err) {
			t.Errorf("%v, %v; want %v, %v", got, err, want.taken, want.err)
		}
	}
}
