package acme

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/egress"
)

const (
	maxValidations    = 32
	validationTimeout = 10 * time.Second // the client waits for the response during this time
	wellKnown         = "/.well-known/acme-challenge/"
	maxHops           = 5
)

// validate validates a challenge. failed is the reason why validation failed. err is set if the
// result could not be determined.
func (s *Server) validate(c *call, p *authorization, kind string) (failed *problem, err error) {
	select {
	case s.validationSlots <- struct{}{}:
		defer func() { <-s.validationSlots }()
	default:
		return nil, refusal(http.StatusServiceUnavailable, "rateLimited", "too many challenge validations are in progress")
	}
	ctx, cancel := context.WithTimeout(c.ctx, validationTimeout)
	defer cancel()
	d := s.dial.with(c.settings)
	want := p.Token + "." + c.key.thumbprint()
	switch kind {
	case challengeHTTP:
		err = d.validateHTTP(ctx, p.Value, p.Token, want)
	case challengeDNS:
		err = d.validateDNS(ctx, p.Value, want)
	default:
		err = d.validateTLS(ctx, p.Value, want)
	}
	if err == nil || c.ctx.Err() != nil {
		return nil, c.ctx.Err()
	}
	var f *problem
	if !errors.As(err, &f) {
		f = refusal(http.StatusBadRequest, "connection", kind+": "+describeNetError(err))
	}
	return f, nil
}

// describeNetError describes a network error without including any data that the remote host sent.
func describeNetError(err error) string {
	switch {
	case errors.Is(err, egress.ErrBlocked):
		return blockedAddress
	case errors.Is(err, context.DeadlineExceeded):
		return "no response within 10 seconds"
	}
	return egress.Describe(err)
}

func validationFailure(kind, detail string) error { return refusal(http.StatusForbidden, kind, detail) }

// dialer connects to the hosts being validated.
type dialer struct {
	env         authn.Env
	http, https string // ports
	allowed     func(netip.Addr) bool
	networks    []netip.Prefix
	resolver    *net.Resolver
}

func (d dialer) with(s *pkitypes.ACMESettings) dialer {
	d.networks, d.resolver = s.Networks, &net.Resolver{PreferGo: true}
	if s.Resolver != "" {
		d.resolver.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, s.Resolver)
		}
	}
	return d
}

const blockedAddress = "the name resolves to an address that is not allowed for validation"

// permits reports whether both the member and the CA's settings allow an address.
func (d dialer) permits(to netip.Addr) bool {
	listed := slices.ContainsFunc(d.networks, func(p netip.Prefix) bool { return p.Contains(to) })
	return d.allowed(to) && (listed || len(d.networks) == 0)
}

// connect dials a host.
func (d dialer) connect(ctx context.Context, host, port string) (net.Conn, error) {
	n := net.Dialer{Resolver: d.resolver, ControlContext: egress.Guard(d.permits)}
	if _, err := netip.ParseAddr(host); err != nil {
		host += "." // prevent the member's DNS search list from being applied
	}
	return n.DialContext(ctx, "tcp", net.JoinHostPort(host, port))
}

func (d dialer) validateHTTP(ctx context.Context, host, token, want string) error {
	client := &http.Client{
		Transport: &http.Transport{
			DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10, DisableCompression: true,
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return d.connect(ctx, host, d.http) },
			DialTLSContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				secured, err := d.secure(ctx, host, host, "http/1.1") // the host may not have a valid certificate yet
				return secured, err
			},
		},
		CheckRedirect: func(r *http.Request, via []*http.Request) error {
			usual := r.URL.Port() == "" || r.URL.Port() == map[string]string{"http": "80", "https": "443"}[r.URL.Scheme]
			if !strings.EqualFold(r.URL.Hostname(), via[0].URL.Hostname()) || !usual || !strings.HasPrefix(r.URL.Path, wellKnown) || len(via) > maxHops || r.URL.User != nil {
				return validationFailure("unauthorized", "http-01: the host sent a disallowed redirect; only redirects to the same host, on port 80 or 443 and under "+wellKnown+" are followed")
			}
			return nil
		},
	}
	at := host
	if strings.Contains(host, ":") {
		at = "[" + host + "]"
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+at+wellKnown+token, nil)
	if err != nil {
		return err
	}
	req.Header.Set("User-Agent", "holdfast-acme")
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return validationFailure("unauthorized", fmt.Sprintf("http-01: the host responded with status %d on port 80, path %s…", resp.StatusCode, wellKnown))
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<10))
	if err != nil {
		return err
	}
	if !equalConstantTime(strings.TrimRight(string(body), " \t\r\n"), want) {
		return validationFailure("unauthorized", "http-01: the response does not match the key authorization (the token and the account key's thumbprint)")
	}
	return nil
}

func equalConstantTime(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}

func (d dialer) validateDNS(ctx context.Context, host, want string) error {
	texts, err := d.resolver.LookupTXT(ctx, "_acme-challenge."+host+".")
	if err != nil {
		return refusal(http.StatusBadRequest, "dns", "dns-01: cannot look up the _acme-challenge TXT records: "+describeNetError(err))
	}
	sum := sha256.Sum256([]byte(want))
	if !slices.ContainsFunc(texts, func(t string) bool { return equalConstantTime(t, encoding.EncodeToString(sum[:])) }) {
		return validationFailure("unauthorized", fmt.Sprintf("dns-01: none of the %d _acme-challenge TXT records has the expected value", len(texts)))
	}
	return nil
}

const protocolACME = "acme-tls/1"

// validateTLS validates a tls-alpn-01 challenge (RFC 8737).
func (d dialer) validateTLS(ctx context.Context, host, want string) error {
	name := host
	if at, err := netip.ParseAddr(host); err == nil {
		name = reverse(at)
	}
	c, err := d.secure(ctx, host, name, protocolACME)
	if err != nil {
		return err
	}
	defer c.Close()
	leaf, protocol := authn.ServerCertificate(c)
	if leaf == nil || protocol != protocolACME {
		return validationFailure("unauthorized", "tls-alpn-01: the server on port 443 did not negotiate acme-tls/1")
	}
	sum := sha256.Sum256([]byte(want))
	digest, err := asn1.Marshal(sum[:])
	if err != nil {
		return err
	}
	return checkChallengeCert(leaf, host, digest)
}

// checkChallengeCert verifies the certificate presented for a tls-alpn-01 challenge. digest is the
// expected value of its acmeIdentifier extension.
func checkChallengeCert(leaf *x509.Certificate, host string, digest []byte) error {
	names := len(leaf.DNSNames) + len(leaf.IPAddresses)
	at, isIP := netip.ParseAddr(host)
	if isIP == nil && (names != 1 || len(leaf.IPAddresses) != 1 || !leaf.IPAddresses[0].Equal(at.AsSlice())) ||
		isIP != nil && (names != 1 || len(leaf.DNSNames) != 1 || !strings.EqualFold(leaf.DNSNames[0], host)) {
		return validationFailure("unauthorized", "tls-alpn-01: the certificate must contain only the name being validated")
	}
	for _, e := range leaf.Extensions {
		if e.Critical && e.Id.Equal(asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 31}) && equalConstantTime(string(e.Value), string(digest)) {
			return nil
		}
	}
	return validationFailure("unauthorized", "tls-alpn-01: the certificate lacks the expected acmeIdentifier extension")
}

// reverse returns the reverse DNS name of an address, which is used as its SNI value (RFC 8738).
func reverse(at netip.Addr) string {
	var b strings.Builder
	bytes := at.AsSlice()
	slices.Reverse(bytes)
	for _, x := range bytes {
		if at.Is4() {
			fmt.Fprintf(&b, "%d.", x)
		} else {
			fmt.Fprintf(&b, "%x.%x.", x&15, x>>4)
		}
	}
	if at.Is4() {
		return b.String() + "in-addr.arpa"
	}
	return b.String() + "ip6.arpa"
}

// secure opens a TLS connection to a host without verifying its certificate.
func (d dialer) secure(ctx context.Context, host, name, protocol string) (net.Conn, error) {
	c, err := d.connect(ctx, host, d.https)
	if err != nil {
		return nil, err
	}
	secured, err := authn.SecureForeign(ctx, c, authn.Outbound{SkipVerify: true}, authn.Target{Host: name, Protocols: []string{protocol}}, d.env)
	if err != nil {
		c.Close()
		return nil, err
	}
	return secured, nil
}
