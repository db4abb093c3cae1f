package authn

import (
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
)

// verifiedPeer is the peer's identity according to its verified chain. The identity can be trusted
// only after the handshake completes.
type verifiedPeer struct {
	chain           []*x509.Certificate // from leaf to anchor
	names           []policy.Certificate
	role            policy.Role // RoleNone for external issuers
	cluster, member uint64
	expired         bool
	late            bool // one of the two members was offline during a renewal or CA rotation; see verifyLate
	removed         bool // the certificate is revoked, but the removed member must be notified
}

// refusal explains why a certificate was rejected. err is the technical error, and reason is a
// human-readable explanation that also appears as the outcome in the audit log.
type refusal struct {
	err    error
	reason string
	cert   *x509.Certificate // the rejected certificate, or nil
}

func (r *refusal) Error() string { return r.err.Error() }
func (r *refusal) Unwrap() error { return r.err }

var (
	errChainSize   = errors.New("tls: certificate chain is too large")
	errRevoked     = errors.New("tls: certificate is revoked")
	errNotAllowed  = errors.New("client certificate authentication failed")
	errWrongMember = errors.New("tls: certificate belongs to another member")
)

// checkChainSize rejects an oversized chain before any part of it is verified.
func checkChainSize(presented []*x509.Certificate, most int) error {
	size, names := 0, 0
	for _, c := range presented {
		size += len(c.Raw)
		names += len(c.DNSNames) + len(c.EmailAddresses) + len(c.IPAddresses) + len(c.URIs) +
			len(c.PermittedDNSDomains) + len(c.ExcludedDNSDomains) + len(c.PermittedIPRanges) + len(c.ExcludedIPRanges) +
			len(c.PermittedEmailAddresses) + len(c.ExcludedEmailAddresses) + len(c.PermittedURIDomains) + len(c.ExcludedURIDomains)
	}
	if len(presented) > most || size > maxChainBytes || names > maxChainNames {
		return &refusal{
			err:    errChainSize,
			reason: fmt.Sprintf("its chain has %d certificates, %d bytes and %d names; the limits are %d, %d and %d", len(presented), size, names, most, maxChainBytes, maxChainNames),
			cert:   presented[0],
		}
	}
	return nil
}

// verify verifies the peer's chain for the given usage and returns the peer's identity.
func (m *material) verify(presented []*x509.Certificate, now time.Time, usage x509.ExtKeyUsage) (*verifiedPeer, error) {
	if err := checkChainSize(presented, maxChainCertificates); err != nil {
		return nil, err
	}
	leaf, pool := presented[0], m.anchors
	if usage == x509.ExtKeyUsageServerAuth {
		pool = m.roots
	} else if pool == nil {
		return nil, errNotAllowed // a nil pool would trust the system roots
	}
	opts := x509.VerifyOptions{Roots: pool, Intermediates: x509.NewCertPool(), CurrentTime: now, KeyUsages: []x509.ExtKeyUsage{usage}}
	if m.issued == nil {
		opts.Intermediates = poolOf(presented[1:])
	}
	chains, err := leaf.Verify(opts)
	late := false
	if err != nil && m.issued != nil && m.issued.Pinned != nil {
		if again := m.verifyLate(presented, now, opts); again != nil {
			chains, err, late = again, nil, true
		}
	}
	if err != nil {
		return nil, &refusal{err: fmt.Errorf("tls: failed to verify certificate: %w", err), reason: explainVerifyError(err, leaf, now, usage), cert: leaf}
	}
	chain, err := m.unrevoked(chains)
	if err != nil {
		return nil, err
	}
	p := &verifiedPeer{chain: chain, names: namesOf(chain), late: late, expired: late && (now.After(leaf.NotAfter) || now.Before(leaf.NotBefore))}
	if m.issued != nil {
		if err := m.identify(p); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// verifyLate verifies a connection between two members when one member has been offline for a long
// time. The returning member presents a certificate that has expired or comes from a retired
// issuer. The certificate is accepted because its key is pinned. The returning member finds the
// current issuer through the link certificates in its peer's chain.
func (m *material) verifyLate(presented []*x509.Certificate, now time.Time, opts x509.VerifyOptions) [][]*x509.Certificate {
	leaf := presented[0]
	if m.pinned(leaf) {
		opts.Roots = m.memberIssuers
		if now.After(leaf.NotAfter) { // verify everything but the dates, as of a time when the leaf was valid; the issuer may have expired too
			opts.CurrentTime = leaf.NotAfter.Add(-time.Second)
		} else if now.Before(leaf.NotBefore) { // it was renewed by a clock that ran ahead
			opts.CurrentTime = leaf.NotBefore
		}
		if chains, err := leaf.Verify(opts); err == nil {
			return chains
		}
	}
	for _, trusted := range m.issued.Issuers {
		if trusted.Role != policy.RoleMember {
			continue
		}
		if issuer := successor(presented, trusted.Certificate); issuer != nil {
			opts.Roots, opts.CurrentTime = poolOf([]*x509.Certificate{issuer}), now
			if chains, err := leaf.Verify(opts); err == nil {
				return chains
			}
		}
	}
	return nil
}

// successor follows link certificates starting at the member issuer from, and returns the link that
// certifies the leaf's issuer, or nil. Links are the only CA certificates that a member issuer
// signs.
func successor(presented []*x509.Certificate, from *x509.Certificate) *x509.Certificate {
	for range presented {
		i := slices.IndexFunc(presented[1:], func(c *x509.Certificate) bool { return c.IsCA && c.CheckSignatureFrom(from) == nil })
		if i < 0 {
			return nil
		}
		if from = presented[1+i]; presented[0].CheckSignatureFrom(from) == nil {
			return from
		}
	}
	return nil
}

// pinned reports whether leaf is the certificate of a current member whose key is in the replicated
// state.
func (m *material) pinned(leaf *x509.Certificate) bool {
	cluster, member, ok := memberOf(leaf)
	return ok && cluster == m.issued.Cluster && m.issued.Pinned(member, sha256.Sum256(leaf.RawSubjectPublicKeyInfo))
}

// unrevoked returns the first chain in which no certificate is listed on a CRL.
func (m *material) unrevoked(chains [][]*x509.Certificate) ([]*x509.Certificate, error) {
	var first *x509.Certificate
	for _, chain := range chains {
		c := m.crls.revoked(chain)
		if c == nil {
			return chain, nil
		}
		if first == nil {
			first = c
		}
	}
	return nil, &refusal{err: errRevoked, reason: "its CA revoked it: a CRL in force lists its serial number", cert: first}
}

// identify sets the role and member ID of p from a chain issued by the cluster CA.
func (m *material) identify(p *verifiedPeer) error {
	leaf := p.chain[0]
	if len(p.chain) < 2 {
		return &refusal{err: errNotAllowed, reason: "it is the issuer's own certificate, not one that it has issued", cert: leaf}
	}
	if p.role = m.roles[certs.KeyDigest(p.chain[1])]; p.late {
		p.role = policy.RoleMember
	}
	cluster, member, ok := memberOf(leaf)
	switch {
	case p.role == policy.RoleMember && ok && cluster != m.issued.Cluster:
		return &refusal{err: errWrongMember, reason: fmt.Sprintf("it belongs to cluster %016x, but this is cluster %016x", cluster, m.issued.Cluster), cert: leaf}
	case p.role == policy.RoleMember && ok:
		p.cluster, p.member = cluster, member
	}
	return nil
}

// memberOf returns the IDs in a peer certificate's member URI, which must be its only URI.
func memberOf(leaf *x509.Certificate) (cluster, member uint64, ok bool) {
	if len(leaf.URIs) != 1 {
		return 0, 0, false
	}
	return certs.ParseMemberURI(leaf.URIs[0])
}

// namesOf returns the identifiers of all certificates in chain except the anchor. A leaf that is
// its own anchor is identified by its own key.
func namesOf(chain []*x509.Certificate) []policy.Certificate {
	if len(chain) == 1 {
		return []policy.Certificate{certs.Name(chain[0], chain[0])}
	}
	names := make([]policy.Certificate, 0, len(chain)-1)
	for i := range len(chain) - 1 {
		names = append(names, certs.Name(chain[i], chain[i+1]))
	}
	return names
}

// allowed returns an error if leaf has none of the allowed common names or host names. The peer
// side never allows the issued certificate of a client agent, even if a CA file lists its issuer.
func (c *Config) allowed(leaf *x509.Certificate) error {
	switch {
	case c.Side == PeerSide && hasUnit(leaf, NodeUnit):
		return &refusal{err: errNodeAsServer, reason: "it was issued to a client agent", cert: leaf}
	case len(c.AllowedCNs) > 0:
		if slices.Contains(c.AllowedCNs, leaf.Subject.CommonName) {
			return nil
		}
		return &refusal{err: errNotAllowed, cert: leaf,
			reason: fmt.Sprintf("its common name %q is not among those that %s allows", leaf.Subject.CommonName, c.flag("client-cert-allowed-cn"))}
	case len(c.AllowedHostnames) > 0:
		for _, h := range c.AllowedHostnames {
			if leaf.VerifyHostname(h) == nil {
				return nil
			}
		}
		return &refusal{err: errNotAllowed, cert: leaf,
			reason: fmt.Sprintf("it is not for any host that %s allows", c.flag("client-cert-allowed-hostname"))}
	}
	return nil
}

// checkStrength returns an error if RefuseWeak is set and chain has a weak key or signature.
func (c *Config) checkStrength(chain []*x509.Certificate) error {
	if !c.RefuseWeak {
		return nil
	}
	for _, cert := range chain {
		if err := certs.CheckKey(cert.PublicKey); err != nil {
			return &refusal{err: fmt.Errorf("tls: a key in the chain is weak: %w", err), reason: "a key in its chain is weak", cert: chain[0]}
		}
	}
	return nil // crypto/x509 has already rejected SHA-1 and MD5 signatures
}

// checkFileStrength is like checkStrength, but checks the certificates in a file and suggests a fix
// in the error.
func (c *Config) checkFileStrength(file string, certificates []*x509.Certificate) error {
	if !c.RefuseWeak {
		return nil
	}
	for _, cert := range certificates {
		if err := certs.CheckKey(cert.PublicKey); err != nil {
			return fmt.Errorf("%s: the certificate of %q: %w", file, cert.Subject, err)
		}
		switch cert.SignatureAlgorithm {
		case x509.SHA1WithRSA, x509.ECDSAWithSHA1, x509.DSAWithSHA1, x509.MD5WithRSA, x509.MD2WithRSA:
			return fmt.Errorf("%s: %w", file, ErrWeakSignature.WithHint(
				"the certificate of %q is signed with the insecure algorithm %s; sign it again with -sha256 (openssl ca: default_md = sha256)", cert.Subject, cert.SignatureAlgorithm))
		}
	}
	return nil
}

// explainVerifyError returns a human-readable explanation of a verification failure.
func explainVerifyError(err error, leaf *x509.Certificate, now time.Time, usage x509.ExtKeyUsage) string {
	var unknown x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	var host x509.HostnameError
	switch {
	case errors.As(err, &unknown):
		return fmt.Sprintf("no CA that is trusted here signed it; its issuer is %q", leaf.Issuer)
	case errors.As(err, &host):
		return "the certificate is for another host"
	case errors.As(err, &invalid):
		return explainInvalid(invalid, leaf, now, usage)
	}
	return "it could not be verified"
}

func explainInvalid(invalid x509.CertificateInvalidError, leaf *x509.Certificate, now time.Time, usage x509.ExtKeyUsage) string {
	whose := "it"
	if invalid.Cert != nil && !invalid.Cert.Equal(leaf) {
		whose = fmt.Sprintf("the certificate of its issuer %q", invalid.Cert.Subject)
	}
	switch invalid.Reason {
	case x509.Expired:
		c := leaf
		if invalid.Cert != nil {
			c = invalid.Cert
		}
		if now.Before(c.NotBefore) {
			return fmt.Sprintf("%s is not valid before %s; check for clock skew", whose, c.NotBefore.UTC().Format(time.RFC3339))
		}
		return fmt.Sprintf("%s expired at %s", whose, c.NotAfter.UTC().Format(time.RFC3339))
	case x509.IncompatibleUsage:
		if usage == x509.ExtKeyUsageClientAuth {
			return "it may not be used by a client: its extended key usage lacks clientAuth"
		}
		return "it may not be used by a server: its extended key usage lacks serverAuth"
	case x509.NotAuthorizedToSign:
		return "it was signed by a certificate that is not a CA"
	}
	return whose + " is not acceptable: " + strings.TrimPrefix(invalid.Error(), "x509: ")
}
