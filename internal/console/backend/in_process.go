package backend

import (
	"bytes"
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/api/adminclient"
)

// TokenHeader is the request header that carries a Consul ACL token.
const TokenHeader = "X-Consul-Token"

// InProcess returns a Consul that calls the HTTP API of this process as the sender of from: with its
// ACL token and its address. The context of each call must be derived from the context of from,
// which identifies the connection.
func InProcess(api http.Handler, from *http.Request) Consul {
	return Consul{func(ctx context.Context, q adminclient.RawRequest) (adminclient.RawResponse, error) {
		r, err := http.NewRequestWithContext(ctx, q.Method, "/v1/"+q.Target, bytes.NewReader(q.Body))
		if err != nil {
			return adminclient.RawResponse{}, err
		}
		r.Host, r.RemoteAddr, r.TLS = from.Host, from.RemoteAddr, from.TLS
		for _, name := range []string{TokenHeader, "Authorization"} {
			r.Header[name] = from.Header[name]
		}
		w := &recorder{RawResponse: adminclient.RawResponse{Status: http.StatusOK, Header: http.Header{}}}
		api.ServeHTTP(w, r)
		if w.err == nil {
			w.err = classify(ctx.Err()) // the API writes no response if the context ends
		}
		return w.RawResponse, w.err
	}}
}

// recorder is an http.ResponseWriter that keeps the response in memory.
type recorder struct {
	adminclient.RawResponse
	err error
}

// Header implements http.ResponseWriter.
func (r *recorder) Header() http.Header { return r.RawResponse.Header }

// WriteHeader implements http.ResponseWriter.
func (r *recorder) WriteHeader(status int) { r.Status = status }

// Write implements http.ResponseWriter.
func (r *recorder) Write(p []byte) (int, error) {
	if len(r.Body)+len(p) > adminclient.MaxResponse {
		r.err = adminclient.ErrTooLarge
		return 0, r.err
	}
	r.Body = append(r.Body, p...)
	return len(p), nil
}
