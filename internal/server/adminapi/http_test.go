package adminapi

import (
	"errors"
	"net/http/httptest"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestClientRecognizesStoreErrors checks the client's copies of the store's errors against the
// responses that a member sends for the originals.
func TestClientRecognizesStoreErrors(t *testing.T) {
	t.Parallel()
	for sent, want := range map[error]error{
		core.ErrLearner:         admintypes.ErrLearner,
		core.ErrTooManyRequests: admintypes.ErrTooManyRequests,
		state.ErrUserEmpty:      admintypes.ErrUserEmpty,
	} {
		w := httptest.NewRecorder()
		writeFault(w, sent)
		if got := admintypes.DecodeFault(w.Code, w.Body.Bytes()); !errors.Is(got, want) {
			t.Errorf("the client decodes %q, want %q", got, want)
		}
	}
}
