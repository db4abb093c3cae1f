package consulclient

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestRequiresTLS(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]bool{"": false, "false": false, "0": false, "true": true, "1": true, "true\r": true} {
		if got, err := RequiresTLS(value); got != want || err != nil {
			t.Errorf("%q: %t, %v, want %t", value, got, err, want)
		}
	}
	for _, value := range []string{"yes", "on", "no", `"true"`} {
		if _, err := RequiresTLS(value); err == nil {
			t.Errorf("%q is accepted, want an error", value)
		}
	}
}

func TestTokenIsNotSentWithoutTLS(t *testing.T) {
	t.Parallel()
	plain := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the plaintext port has received a request")
	}))
	plain.Config.ErrorLog = log.New(io.Discard, "", 0)
	plain.Start()
	defer plain.Close()
	redirecting := httptest.NewTLSServer(http.RedirectHandler(plain.URL, http.StatusTemporaryRedirect))
	defer redirecting.Close()

	for _, address := range []string{plain.Listener.Addr().String(), plain.URL, redirecting.URL} {
		a := Agent{Address: address, TLS: true, SkipVerify: true, Token: "secret"}
		if err := a.Open(func(err error) error { return err }); err != nil {
			t.Fatal(err)
		}
		if _, err := a.Send(t.Context(), Request{Method: http.MethodGet, Path: "/v1/kv/a"}); err == nil {
			t.Errorf("%s: the request has succeeded, want an error", address)
		}
	}
}
