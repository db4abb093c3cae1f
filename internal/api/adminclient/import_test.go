package adminclient

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

func TestInterruptedImportReportsItsProgress(t *testing.T) {
	t.Parallel()
	for failing, done := range map[string]int64{"records": 0, "finish": 1} {
		s := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch path.Base(r.URL.Path) {
			case failing:
				w.WriteHeader(http.StatusBadRequest)
			case "import":
				io.WriteString(w, `{"id":"a","records":1}`)
			default:
				io.WriteString(w, `{"id":"a","records":1,"done":1}`)
			}
		}))
		t.Cleanup(s.Close)
		ca := filepath.Join(t.TempDir(), "ca.pem")
		if err := os.WriteFile(ca, certs.EncodeCertificates(s.Certificate()), 0o600); err != nil {
			t.Fatal(err)
		}
		c := New(Options{Endpoints: []string{s.URL}, TLS: authn.Outbound{CAFile: ca}, Env: testEnv()})
		got, err := c.Import(t.Context(), "web", pkitypes.Portable{}, 1, func(send func(pkitypes.PortableRecord) error) error {
			return send(pkitypes.PortableRecord{})
		})
		if err == nil || got == nil || got.Done != done || got.Records != 1 {
			t.Errorf("%s fails: got %+v, %v; want %d of 1 records and an error", failing, got, err, done)
		}
	}
}
