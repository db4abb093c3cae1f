package adminapi

import (
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

// TestLogClientVerifies: a member that answers with good proofs of other entries than those that were asked for is found out.
func TestLogClientVerifies(t *testing.T) {
	t.Parallel()
	a, csr := fuzzAPI(t, onemember.Now)
	ctx, admin := t.Context(), a.o.Principal(t.Context())
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var certs []*x509.Certificate
	for _, profile := range []string{"server", "client"} {
		s, err := a.o.Authority.Signing.Sign(ctx, admin, authority.SignRequest{Authority: "web", Profile: profile, CSR: []byte(csr)})
		check(err)
		certs = append(certs, s.Chain[0])
	}
	client := func(h http.HandlerFunc) *adminclient.Client {
		s := httptest.NewServer(h)
		t.Cleanup(s.Close)
		return adminclient.New(adminclient.Options{Endpoints: []string{s.URL}})
	}
	honest := client(a.AdminHandler(api.Server).ServeHTTP)
	now, err := certlog.FetchCheckpoint(ctx, honest, certlog.Checkpoint{})
	check(err)
	second, err := certlog.FetchEntry(ctx, honest, now, certs[1])
	check(err)
	liar := func(answer any) *adminclient.Client {
		return client(func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, http.StatusOK, answer) })
	}
	if _, err := certlog.FetchEntry(ctx, liar(second), now, certs[0]); !errors.Is(err, certlog.ErrBadProof) {
		t.Errorf("the proof of another certificate: %v", err)
	}
	for _, page := range [][]pkitypes.LogEntry{nil, {second}} {
		if err := certlog.FetchEntries(ctx, liar(pkitypes.LogEntries{Entries: page}), now, 0, func(pkitypes.LogEntry) error { return nil }); !errors.Is(err, certlog.ErrBadProof) {
			t.Errorf("a page of %d without the first entry: %v", len(page), err)
		}
	}
}
