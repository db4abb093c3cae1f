package backend

import (
	"bytes"
	"context"
	"net/http"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// The API's memory budget does not cover the copies that pages make of its responses, so only
// largePages requests at a time may read more than smallPage bytes.
const (
	smallPage  = 128 << 10
	largePages = 16
)

var errBusy = fault.New(fault.Unavailable, "the agent is serving too many large pages").WithHint("try again")

// InProcess calls the HTTP API of this process.
type InProcess struct {
	api   http.Handler
	large chan struct{} // semaphore for large pages
}

// NewInProcess returns an InProcess that calls api.
func NewInProcess(api http.Handler) InProcess {
	return InProcess{api, make(chan struct{}, largePages)}
}

// admit returns a function that counts the bytes that a request reads. It takes a slot until ctx is
// done when the request becomes large, or fails if no slot is free.
func (p InProcess) admit(ctx context.Context) func(n int) error {
	var read atomic.Int64
	take := sync.OnceValue(func() error {
		select {
		case p.large <- struct{}{}:
			context.AfterFunc(ctx, func() { <-p.large })
			return nil
		default:
			return errBusy
		}
	})
	return func(n int) error {
		if read.Add(int64(n)) <= smallPage {
			return nil
		}
		return take()
	}
}

// For returns a client that acts as the sender of from: with its ACL token and its address. The
// context of each call must be derived from the context of from, which identifies the connection.
func (p InProcess) For(from *http.Request) consulclient.Client {
	admit := p.admit(from.Context())
	return consulClient(func(ctx context.Context, q adminclient.RawRequest) (adminclient.RawResponse, error) {
		r, err := http.NewRequestWithContext(ctx, q.Method, "/v1/"+q.Target, bytes.NewReader(q.Body))
		if err != nil {
			return adminclient.RawResponse{}, err
		}
		r.Host, r.RemoteAddr, r.TLS = from.Host, from.RemoteAddr, from.TLS
		for _, name := range []string{consultypes.TokenHeader, "Authorization"} {
			r.Header[name] = from.Header[name]
		}
		w := &recorder{RawResponse: adminclient.RawResponse{Status: http.StatusOK, Header: http.Header{}}, admit: admit}
		p.api.ServeHTTP(w, r)
		if w.err == nil {
			w.err = classify(ctx.Err()) // the API writes no response if the context ends
		}
		return w.RawResponse, w.err
	})
}

// recorder is an http.ResponseWriter that keeps the response in memory.
type recorder struct {
	adminclient.RawResponse
	admit func(n int) error
	err   error
}

// Header implements http.ResponseWriter.
func (r *recorder) Header() http.Header { return r.RawResponse.Header }

// WriteHeader implements http.ResponseWriter.
func (r *recorder) WriteHeader(status int) { r.Status = status }

// Write implements http.ResponseWriter.
func (r *recorder) Write(p []byte) (int, error) {
	if r.err == nil {
		r.err = r.admit(len(p))
	}
	if len(r.Body)+len(p) > adminclient.MaxResponse {
		r.err = adminclient.ErrTooLarge
	}
	if r.err != nil {
		return 0, r.err
	}
	r.Body = append(r.Body, p...)
	return len(p), nil
}
