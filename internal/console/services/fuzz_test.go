package services

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/console/web"
)

func FuzzLeaseID(f *testing.F) {
	for _, seed := range []string{"", "694d7a", "-00000000000000e1", "8000000000000000"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		id, err := parseLeaseID(text)
		if again, _ := parseLeaseID(id.String()); err == nil && again != id {
			t.Errorf("%q is %v, which parses as %v", text, id, again)
		}
	})
}

// FuzzSemaphore stores arbitrary bytes as the main entry of a semaphore.
func FuzzSemaphore(f *testing.F) {
	for _, seed := range []string{"", "null", `{"Limit": 2}`, `{"Limit": 1, "Holders": {"s": true}}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		api := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode([]entry{{Value: value}}) })
		from := httptest.NewRequest(http.MethodGet, "/", nil)
		r := &reader{Request: &web.Request{Request: from, Consul: backend.NewInProcess(api).For(from)}}
		locks := []heldLock{{Key: "p/s", Session: "s"}}
		if err := r.addSemaphores(t.Context(), locks); err != nil {
			t.Fatal(err)
		}
		if s := locks[0].Semaphore; s != nil && s.Limit < 1 {
			t.Errorf("%q is a semaphore without slots", value)
		}
	})
}
