package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

// KeyClient performs KMS operations with the cluster's keys. Like a Client, it tries the members in
// turn.
type KeyClient struct{ members atomic.Pointer[Client] }

// NewKeyClient returns a KeyClient.
func NewKeyClient(o Options) *KeyClient {
	f := new(KeyClient)
	f.use(o)
	return f
}

func (f *KeyClient) use(o Options) {
	c := New(o)
	c.stagger = keyStagger
	f.members.Store(c)
}

// Follow switches to the client URLs that the cluster has reported, and returns the resulting
// endpoints. If keep is set, the endpoint that responded last stays first, because the other
// endpoints may be unreachable from this host.
func (f *KeyClient) Follow(reported []string, keep bool) []string {
	c := f.members.Load()
	o := c.o
	if o.Endpoints = slices.Clone(reported); keep && !slices.Contains(reported, c.Endpoint()) {
		o.Endpoints = append(o.Endpoints, c.Endpoint())
	}
	if slices.Equal(slices.Sorted(slices.Values(o.Endpoints)), slices.Sorted(slices.Values(c.o.Endpoints))) {
		return c.o.Endpoints
	}
	if i := slices.Index(o.Endpoints, c.Endpoint()); i > 0 {
		o.Endpoints[0], o.Endpoints[i] = o.Endpoints[i], o.Endpoints[0]
	}
	f.use(o)
	return o.Endpoints
}

// Trust returns the trust bundle for the issuer of this client's certificate, as served on the
// public ports.
func (f *KeyClient) Trust(ctx context.Context) (pkitypes.Trust, error) {
	return api.OwnTrust.Call(ctx, f, api.None{})
}

// keyStagger is how long a member has to respond before the next member is also asked. Kubernetes API
// servers wait only 3 seconds for the whole request.
const keyStagger = 1200 * time.Millisecond

// Send implements api.Caller.
func (f *KeyClient) Send(ctx context.Context, q api.Request) error {
	err := f.members.Load().call(ctx, newClientRequest(q))
	if none, ok := errors.AsType[endpointErrors](err); ok {
		return &unreachableError{none}
	}
	return adviseRefused(err)
}

// errUnreachable is the fault that every unreachableError wraps.
var errUnreachable = fault.New(fault.Unavailable, "no member of the cluster answers")

// unreachableError is returned if no member responded. It contains the error of each member.
type unreachableError struct{ why error }

// Error returns a message that includes the error of each member.
func (u *unreachableError) Error() string { return fmt.Sprintf("%v: %v", errUnreachable, u.why) }

// Unwrap returns only errUnreachable. The members' errors appear only in the message.
func (u *unreachableError) Unwrap() error { return errUnreachable }

// Status implements kmsapi.Backend.
func (f *KeyClient) Status(ctx context.Context) (pkitypes.KeyStatus, error) {
	return api.KMSStatus.Call(ctx, f, api.None{})
}

// Encrypt implements kmsapi.Backend.
func (f *KeyClient) Encrypt(ctx context.Context, plain []byte) (pkitypes.Sealed, error) {
	return api.KMSEncrypt.Call(ctx, f, admintypes.Plain{Plaintext: plain})
}

// Decrypt implements kmsapi.Backend.
func (f *KeyClient) Decrypt(ctx context.Context, sealed pkitypes.Sealed) ([]byte, error) {
	answer, err := api.KMSDecrypt.Call(ctx, f, sealed)
	return answer.Plaintext, err
}

// Renew requests a certificate with the same name for a new key.
func (f *KeyClient) Renew(ctx context.Context, csr []byte) (pkitypes.EnrolResponse, error) {
	return api.EnrollKMS.Call(ctx, f, pkitypes.EnrolRequest{CSR: csr})
}

// tryStaggered is like tryAll, but also asks the next member if a response takes longer than c.stagger.
// It accepts the first response, so that a slow link does not make every attempt fail.
func (c *Client) tryStaggered(ctx context.Context, q clientRequest) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type result struct {
		at   int
		body []byte
		err  error
	}
	n, first := len(c.o.Endpoints), int(c.first.Load())
	results := make(chan result, n)
	final := isFinal
	if q.final != nil {
		final = q.final
	}
	var failed endpointErrors
	for i := 0; len(failed) < n; i++ {
		if i < n {
			go func() {
				r, q := result{at: (first + i) % n}, q
				q.decode = func(body []byte) error { r.body = body; return nil }
				r.err = c.tryLoggedIn(ctx, c.o.Endpoints[r.at], q)
				results <- r
			}()
		}
		select {
		case <-time.After(c.stagger):
		case r := <-results:
			if r.err == nil {
				r.err = q.decode(r.body)
			}
			if r.err == nil {
				c.first.Store(uint32(r.at))
			}
			if r.err == nil || final(r.err) {
				return r.err
			}
			failed = append(failed, attempt{c.o.Endpoints[r.at], r.err})
		}
	}
	return failed
}
