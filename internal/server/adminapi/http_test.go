package adminapi

import (
	"errors"
	"net/http/httptest"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

func TestClientRecognizesStoreErrors(t *testing.T) {
	t.Parallel()
	for _, want := range []error{fault.ErrLearner, fault.ErrTooManyRequests, fault.ErrUserEmpty} {
		w := httptest.NewRecorder()
		writeFault(w, want)
		if got := admintypes.DecodeFault(w.Code, w.Body.Bytes()); !errors.Is(got, want) {
			t.Errorf("the client decodes %q, want %q", got, want)
		}
	}
}
