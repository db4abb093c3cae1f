package adminapi

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

// TestConsulJoin: a Consul agent says how it joins a cluster.
func TestConsulJoin(t *testing.T) {
	t.Parallel()
	w := httptest.NewRecorder()
	ConsulHandler(nil, nil, nil, nil, nil, slog.New(slog.DiscardHandler)).ServeHTTP(w, httptest.NewRequest(http.MethodPost, admintypes.AdminPrefix+"join", strings.NewReader("{}")))
	if w.Code != http.StatusNotImplemented || !strings.Contains(w.Body.String(), "retry_join") {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}
