package adminapi

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestSelfListsOnlyOwnActions(t *testing.T) {
	t.Parallel()
	f := newRoleFixture(t)
	for _, c := range []struct {
		who, action string
		want        bool
	}{
		{"nobody", "status", false}, {"stranger", "status", false}, {"program", "access read", false}, {"operator", "audit read", false},
		{"auditor", "access manage", false}, {"auditor", "audit read", true}, {"program", "lease grant", true}, {"kms", "kms use", true},
	} {
		f.who = f.callers[c.who]
		w := httptest.NewRecorder()
		f.mux.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, api.ShowSelf.Path, nil))
		var self admintypes.AccessSelf
		if err := json.Unmarshal(w.Body.Bytes(), &self); err != nil || slices.Contains(self.Actions, c.action) != c.want || self.User != nil {
			t.Errorf("%s, %s: %s, %v", c.who, c.action, w.Body, err)
		}
	}
}
