package agentapi

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"testing"

	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

func TestPartReachesTheServer(t *testing.T) {
	t.Parallel()
	d := &directory{lookup: func(_ context.Context, r core.LookupRequest) (core.Answer, error) {
		return core.Answer{Keys: []string{fmt.Sprint(r.Part)}}, nil
	}}
	address, _ := serve(t, listen(t), ServerOptions{Directory: d, Principal: open})
	c, r := client(t, options(address)), question1()
	for _, r.Part = range []catalog.Part{{}, {Names: true}, {Address: netip.MustParseAddr("2001:db8::1")}} {
		if found, err := c.Lookup(t.Context(), anybody, r); err != nil || found.Keys[0] != fmt.Sprint(r.Part) {
			t.Errorf("got %v (%v), want %v", found.Keys, err, r.Part)
		}
	}
}

func FuzzPartHeader(f *testing.F) {
	for _, seed := range []string{"", "names", "10.0.0.1", "[fe80::1%eth0]", "other"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, value string) {
		fuzztest.Limit(t, len(value))
		part := decodePart(http.Header{headerPart: {value}})
		if again := decodePart(http.Header{headerPart: {encodePart(part)}}); again != part {
			t.Errorf("got %v, want %v", again, part)
		}
	})
}
