package discovery

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"holdfast.dev/holdfast/internal/base/budget"
	"holdfast.dev/holdfast/internal/consul/consulapi"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// pairs is a directory that answers everything with the same pairs, and counts.
type pairs struct {
	consulapi.Directory
	found core.Answer
	asked []core.LookupRequest
}

func (p *pairs) Lookup(_ context.Context, _ policy.Principal, r core.LookupRequest) (core.Answer, error) {
	p.asked = append(p.asked, r)
	return p.found, nil
}

// TestLargeAnswersOfDiscovery: an answer has its room until the request ends; whoever has to wait for it holds no answer, and
// then asks without blocking; small answers never wait.
func TestLargeAnswersOfDiscovery(t *testing.T) {
	b := budget.New(budget.Options{Bytes: 8 << 20})
	other := b.Begin(nil)
	if !other.TryGrow(8 << 20) {
		t.Fatal("no room")
	}
	other.Complete()
	ask := func(d *pairs) (held int64) {
		t.Helper()
		h := b.Handler(nil, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			got, err := bounded{d}.Lookup(r.Context(), policy.Principal{}, core.LookupRequest{MinIndex: 5, Wait: 9})
			if err != nil || len(got.Pairs) != 1 {
				t.Errorf("%d pairs, %v", len(got.Pairs), err)
			}
			held = b.Stats().Used
			if _, err := (bounded{d}).Lookup(r.Context(), policy.Principal{}, core.LookupRequest{}); err != nil || b.Stats().Used != held {
				t.Errorf("the same answer again takes %d bytes, %v", b.Stats().Used-held, err)
			}
			d.asked = d.asked[:len(d.asked)-1]
		}))
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
		return held
	}
	small := &pairs{found: core.Answer{Answer: catalog.Answer{Pairs: []catalog.Pair{{Value: make([]byte, 1000)}}}}}
	if ask(small); len(small.asked) != 1 {
		t.Fatal("a small answer was asked for again")
	}
	large := &pairs{found: core.Answer{Answer: catalog.Answer{Pairs: []catalog.Pair{{Value: make([]byte, 1<<20)}}}}}
	answered := make(chan int64, 1)
	go func() { answered <- ask(large) }()
	testkit.Until(t, "the request waits for memory", func() bool { return b.Stats().Waiting > 0 })
	other.End()
	if held := <-answered; held < 5<<20 {
		t.Errorf("%d bytes are held while the answer is written", held)
	}
	if len(large.asked) != 2 || large.asked[1].MinIndex != 0 || large.asked[1].Wait != 0 {
		t.Errorf("asked %+v", large.asked)
	}
	if s := b.Stats(); s.Used != 0 {
		t.Errorf("%d bytes are held after the request", s.Used)
	}
}
