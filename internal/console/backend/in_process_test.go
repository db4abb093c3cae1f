package backend

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
)

func TestLargePagesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := NewInProcess(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, smallPage)) }))
		page := func(ctx context.Context, reads int) (err error) {
			c := p.For(httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil))
			for range reads {
				_, err = c.Get(ctx, "/v1/kv/a", nil, nil)
			}
			return err
		}
		open, end := context.WithCancel(t.Context())
		for range largePages {
			if err := page(open, 3); err != nil {
				t.Fatal(err)
			}
		}
		if small, large := page(t.Context(), 1), page(t.Context(), 2); small != nil || !errors.Is(large, errBusy) {
			t.Errorf("without a free slot: a small page got %v, a large page got %v", small, large)
		}
		end()
		synctest.Wait()
		if err := page(t.Context(), 2); err != nil {
			t.Errorf("after the other requests have ended: %v", err)
		}
	})
}
