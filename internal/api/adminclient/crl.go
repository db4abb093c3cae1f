package adminclient

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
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
)

var errNotCurrent = fault.New(fault.Unavailable, "the member may not know the latest revocations, because it has no leader, its cluster was replaced in a failover, or it runs an earlier release")

// CRLClient polls CRLs from the public ports of a cluster over a persistent connection. Polling
// requires no client certificate, because CRLs are public and signed. A CRLClient is not safe for
// concurrent use.
type CRLClient struct {
	public *Renewer
	web    *http.Client
	first  int // index of the member that responded last
}

// CRLVersion identifies a version of the CRL served under a given name.
type CRLVersion struct{ Number, Made string }

// NewCRLClient returns a CRLClient. It authenticates members in the same way as NewRenewer.
func NewCRLClient(env authn.Env, o pkitypes.Origin) *CRLClient {
	l := &CRLClient{public: NewRenewer(env, o)}
	var any [1]byte // many hosts share the same member list, so start at a random member
	if _, err := io.ReadFull(env.Rand, any[:]); err == nil && len(o.Members) > 0 {
		l.first = int(any[0]) % len(o.Members)
	}
	l.public.members.timeout, l.public.members.stagger = wait.AllowLookups(o.Members, crlDialTimeout), crlDialTimeout
	l.web = &http.Client{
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
	var failed endpointErrors
	members := l.public.origin.Members
	for i := range members {
		at := (l.first + i) % len(members)
		if der, now, err = l.listOf(ctx, members[at], name, known); err == nil {
			l.first = at
			return der, now, nil
		}
		if errors.Is(err, pkitypes.ErrKeyRetired) {
			return nil, known, err
		}
		failed = append(failed, attempt{members[at], err})
	}
	return nil, known, l.public.advise(failed)
}

func (l *CRLClient) listOf(ctx context.Context, member, name string, known CRLVersion) ([]byte, CRLVersion, error) {
	ctx, cancel := context.WithTimeout(ctx, crlTotalTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+member+api.PublicCRL.At(name+".crl").Target(api.CRLQuery{Present: true}), nil)
	if err != nil {
		return nil, known, err
	}
	if known.Number != "" {
		r.Header.Set("If-None-Match", known.Number)
	}
	response, err := send(l.web, r)
	if err != nil {
		return nil, known, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, maxCRLBytes))
	now := CRLVersion{response.Header.Get("ETag"), response.Header.Get("Last-Modified")}
	switch {
	case err != nil:
		return nil, known, err
	case response.StatusCode != http.StatusOK && response.StatusCode != http.StatusNotModified:
		return nil, known, admintypes.DecodeFault(response.StatusCode, body)
	case response.Header.Get(admintypes.HeaderCurrent) == "":
		return nil, known, errNotCurrent
	case response.StatusCode == http.StatusOK:
		return body, now, nil
	case now != known: // a different CA now has this name, and its CRL has the same number
		return l.listOf(ctx, member, name, CRLVersion{})
	}
	return nil, known, nil
}

// Close closes the connection.
func (l *CRLClient) Close() { l.web.CloseIdleConnections() }
