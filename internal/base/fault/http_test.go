package fault

import (
	"net/http"
	"testing"
)

func TestHTTPStatus(t *testing.T) {
	t.Parallel()
	want := map[Kind]int{
		Internal:        http.StatusInternalServerError,
		Invalid:         http.StatusBadRequest,
		NotFound:        http.StatusNotFound,
		Conflict:        http.StatusConflict,
		OutOfRange:      http.StatusBadRequest,
		Denied:          http.StatusForbidden,
		Unauthenticated: http.StatusUnauthorized,
		Exhausted:       http.StatusTooManyRequests,
		Unavailable:     http.StatusServiceUnavailable,
		Corrupt:         http.StatusInternalServerError,
		Unsupported:     http.StatusNotImplemented,
	}
	for _, k := range Kinds() {
		if got := k.HTTPStatus(); got != want[k] {
			t.Errorf("%v: status %d, want %d", k, got, want[k])
		}
	}
	if got := numKinds.HTTPStatus(); got != http.StatusInternalServerError {
		t.Errorf("an unknown kind: status %d, want 500", got)
	}
}
