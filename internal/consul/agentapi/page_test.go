package agentapi

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func TestPageReachesTheServer(t *testing.T) {
	t.Parallel()
	d := &directory{lookup: func(_ context.Context, r core.LookupRequest) (core.Answer, error) {
		return core.Answer{Index: uint64(r.Query.Limit), Keys: []string{r.Query.From}}, nil
	}}
	address, _ := serve(t, listen(t), ServerOptions{Directory: d, Principal: open})
	c, r := client(t, options(address)), question1()
	r.Query.Limit, r.Query.From = 7, "web: \xff\n"
	if found, err := c.Lookup(t.Context(), anybody, r); err != nil || found.Index != 7 || found.Keys[0] != r.Query.From {
		t.Errorf("got %+v, %v", found, err)
	}
	r.Query.From = strings.Repeat("k", 2*maxPageHeader)
	if found, err := c.Lookup(t.Context(), anybody, r); err != nil || found.Index != 0 {
		t.Errorf("a long key must fall back to the complete listing: %+v, %v", found, err)
	}
}

func FuzzPageHeader(f *testing.F) {
	for _, seed := range []string{"", "1:", "100:a%2Fb", "-1:a", "10001:", "5:%zz"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		fuzztest.Limit(t, len(value))
		if limit, from := decodePage(http.Header{headerPage: {value}}); limit < 0 || limit > catalog.MaxLimit || limit == 0 && from != "" {
			t.Errorf("got %d, %q", limit, from)
		}
	})
}
