package adminclient

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
)

const (
	crlDialTimeout  = 3 * time.Second // timeout for connecting, and separately for the response headers
	crlTotalTimeout = 30 * time.Second

	// crlStagger is how long a member has to begin its response before the next member is also
	// asked. A silent member must not delay a revocation beyond a second.
	crlStagger = 250 * time.Millisecond
)

var errNotCurrent = fault.New(fault.Unavailable, "the member may not know the latest revocations, because it has no leader, its cluster was replaced in a failover, or it runs an earlier release")

// CRLClient polls CRLs from the public ports of a cluster over a persistent connection. Polling
// requires no client certificate, because CRLs are public and signed. A CRLClient is safe for
// concurrent use.
type CRLClient struct {
	public *Renewer
	web    *http.Client
}

// CRLVersion identifies a version of the CRL served under a given name.
type CRLVersion struct{ Number, Made string }

// NewCRLClient returns a CRLClient. It authenticates members in the same way as NewRenewer.
func NewCRLClient(env authn.Env, o pkitypes.Origin) *CRLClient {
	l := &CRLClient{public: NewRenewer(env, o)}
	var any [1]byte // many hosts share the same member list, so start at a random member
	if _, err := io.ReadFull(env.Rand, any[:]); err == nil && len(o.Members) > 0 {
		l.public.members.first.Store(uint32(int(any[0]) % len(o.Members)))
	}
	l.public.members.timeout, l.public.members.stagger = wait.AllowLookups(o.Members, crlDialTimeout), crlStagger
	l.web = &http.Client{
		Timeout:       crlTotalTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			MaxIdleConnsPerHost: 1, IdleConnTimeout: 10 * time.Second, ResponseHeaderTimeout: crlDialTimeout,
			DialTLSContext: func(ctx context.Context, _, address string) (net.Conn, error) {
				ctx, cancel := wait.WithTimeout(ctx, crlDialTimeout, address)
				defer cancel()
				return authn.DialPinned(ctx, env, address, l.public.members.pins)
			},
		},
	}
	return l
}

// Trust returns the CA's certificates and the names of the CRLs that apply to it.
func (l *CRLClient) Trust(ctx context.Context) (pkitypes.Trust, error) { return l.public.Trust(ctx) }

// List returns the DER-encoded CRL from the first member that responds and has a leader. If the
// CRL's version equals known, der is nil.
func (l *CRLClient) List(ctx context.Context, name string, known CRLVersion) (der []byte, now CRLVersion, err error) {
	response, err := l.open(ctx, name, known)
	if err != nil {
		return nil, known, err
	}
	defer response.Body.Close()
	now = CRLVersion{response.Header.Get("ETag"), response.Header.Get("Last-Modified")}
	if response.StatusCode == http.StatusNotModified {
		if now != known && known.Number != "" { // a different CA now has this name, and its CRL has the same number
			return l.List(ctx, name, CRLVersion{})
		}
		return nil, known, nil
	}
	if der, err = io.ReadAll(io.LimitReader(response.Body, maxCRLBytes)); err != nil {
		m := l.public.members
		m.first.Store((m.first.Load() + 1) % uint32(len(m.o.Endpoints))) // the next call begins with another member
		return nil, known, l.public.advise(endpointErrors{{response.Request.URL.Host, err}})
	}
	return der, now, nil
}

var errNotFirst = errors.New("another member responded first")

// open returns the first valid response, whose body the caller must close. Only the headers race, so
// a large CRL is downloaded once. Later requests are not canceled, which keeps their connections.
func (l *CRLClient) open(ctx context.Context, name string, known CRLVersion) (*http.Response, error) {
	var first *http.Response
	var decided sync.Once
	err := l.public.members.tryAll(ctx, clientRequest{
		connect: func(member string) error {
			response, err := l.openAt(ctx, member, name, known)
			if err != nil {
				return err
			}
			if decided.Do(func() { first = response }); first != response {
				response.Body.Close()
				return errNotFirst
			}
			return nil
		},
		decode: func([]byte) error { return nil },
		final:  func(err error) bool { return errors.Is(err, pkitypes.ErrKeyRetired) }, // a member that lags may not know the CA
	})
	if decided.Do(func() {}); err != nil && first != nil {
		first.Body.Close()
	}
	if err != nil {
		return nil, l.public.advise(err)
	}
	return first, nil
}

// openAt requests a CRL from one member, and returns the response if the member has a leader.
func (l *CRLClient) openAt(ctx context.Context, member, name string, known CRLVersion) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+member+api.PublicCRL.At(name+".crl").Target(api.CRLQuery{Present: true}), nil)
	if err != nil {
		return nil, err
	}
	if known.Number != "" {
		r.Header.Set("If-None-Match", known.Number)
	}
	response, err := send(l.web, r)
	if err != nil {
		return nil, err
	}
	served := response.StatusCode == http.StatusOK || response.StatusCode == http.StatusNotModified
	if served && response.Header.Get(admintypes.HeaderCurrent) != "" {
		return response, nil
	}
	defer response.Body.Close()
	if served {
		return nil, errNotCurrent
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxResponseBytes))
	if err != nil {
		return nil, err
	}
	return nil, admintypes.DecodeFault(response.StatusCode, body)
}

// Close closes the connection.
func (l *CRLClient) Close() { l.web.CloseIdleConnections() }
