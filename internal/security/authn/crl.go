package authn

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// revocations holds the CRLs from one file. The following rules apply:
//   - A CRL applies to a certificate only if the same key signed both.
//   - A CRL still applies after its nextUpdate, but a warning is logged.
//   - A CRL never replaces a loaded CRL that is newer by number and date (see mergeNewer).
//   - A delta CRL adds to the full CRL, and a removeFromCRL entry revokes nothing.
//   - Indirect CRLs are not supported.
type revocations struct {
	lists []*revocationList
}

type revocationList struct {
	list    *x509.RevocationList
	serials map[string]struct{} // big-endian bytes

	mu     sync.Mutex
	signed map[string]bool // whether an issuer signed this CRL, keyed by KeyDigest
}

const (
	reasonRemoveFromCRL = 8
	maxCRLs             = 256
)

// parseRevocations parses a single DER CRL or any number of PEM CRLs.
func parseRevocations(data []byte) (*revocations, error) {
	blocks, err := pemfile.Find(data, pemfile.RevocationList, pemfile.Known)
	if err != nil {
		return nil, err
	}
	if len(blocks) > maxCRLs {
		return nil, fmt.Errorf("found %d CRLs; the limit is %d", len(blocks), maxCRLs)
	}
	var r revocations
	for i, b := range blocks {
		l, err := parseList(b.Bytes)
		if err != nil {
			return nil, fmt.Errorf("CRL %d (line %d): %w", i+1, b.Line, err)
		}
		r.lists = append(r.lists, l)
	}
	return &r, nil
}

func parseList(der []byte) (*revocationList, error) {
	list, err := x509.ParseRevocationList(der)
	if err != nil && strings.Contains(err.Error(), "unsupported crl version") {
		return nil, fmt.Errorf("%w: the CRL must be version 2; to generate a version 2 CRL with openssl ca, set crlnumber in the OpenSSL configuration", err)
	}
	if err != nil {
		return nil, err
	}
	for _, e := range list.Extensions {
		if e.Critical && !e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 27}) && !e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 28}) {
			return nil, fmt.Errorf("unsupported critical extension %s", e.Id)
		}
		if e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 28}) && indirect(e.Value) {
			return nil, errors.New("indirect CRLs (which list certificates of other issuers) are not supported")
		}
	}
	l := &revocationList{list: list, serials: make(map[string]struct{}, len(list.RevokedCertificateEntries)), signed: map[string]bool{}}
	for _, e := range list.RevokedCertificateEntries {
		if e.ReasonCode != reasonRemoveFromCRL {
			l.serials[string(e.SerialNumber.Bytes())] = struct{}{}
		}
	}
	list.RevokedCertificateEntries, list.Raw = nil, nil // a CRL may have millions of entries; only the serial numbers are needed
	return l, nil
}

// indirect returns the indirectCRL flag of an IssuingDistributionPoint. An unparsable extension is
// treated as indirect.
func indirect(value []byte) bool {
	var point struct {
		Name       asn1.RawValue  `asn1:"optional,tag:0"`
		OnlyUser   bool           `asn1:"optional,tag:1"`
		OnlyCA     bool           `asn1:"optional,tag:2"`
		OnlySome   asn1.BitString `asn1:"optional,tag:3"`
		Indirect   bool           `asn1:"optional,tag:4"`
		OnlyAttrib bool           `asn1:"optional,tag:5"`
	}
	_, err := asn1.Unmarshal(value, &point)
	return err != nil || point.Indirect
}

// signedBy reports whether issuer signed l. The issuer does not need the cRLSign usage, because a
// CRL can only make verification stricter.
func (l *revocationList) signedBy(issuer *x509.Certificate) bool {
	if !certs.SameName(l.list.RawIssuer, issuer.RawSubject) {
		return false
	}
	key := certs.KeyDigest(issuer)
	l.mu.Lock()
	defer l.mu.Unlock()
	ok, known := l.signed[key]
	if !known {
		ok = issuer.CheckSignature(l.list.SignatureAlgorithm, l.list.RawTBSRevocationList, l.list.Signature) == nil
		if len(l.signed) < 16 { // bound the cache; a rotation involves far fewer keys per name
			l.signed[key] = ok
		}
	}
	return ok
}

// revoked returns the first certificate in chain that is listed on a CRL, or nil. The chain starts
// with the leaf, and each certificate is followed by its issuer.
func (r *revocations) revoked(chain []*x509.Certificate) *x509.Certificate {
	if r == nil {
		return nil
	}
	for i, c := range chain {
		issuer := c // an anchor can be revoked only by its own CRL
		if i+1 < len(chain) {
			issuer = chain[i+1]
		}
		for _, l := range r.lists {
			if _, listed := l.serials[string(c.SerialNumber.Bytes())]; listed && l.signedBy(issuer) {
				return c
			}
		}
	}
	return nil
}

// warnings checks the CRLs against the CA bundle and returns warnings for the log and for status.
func (r *revocations) warnings(anchors []*x509.Certificate, now time.Time) []string {
	if r == nil {
		return nil
	}
	var out []string
	for _, l := range r.lists {
		named, signed := false, false
		for _, a := range anchors {
			named = named || certs.SameName(l.list.RawIssuer, a.RawSubject)
			signed = signed || l.signedBy(a)
		}
		switch {
		case named && !signed:
			out = append(out, fmt.Sprintf("the CRL of %q is ignored: it is not signed by the CA of that name", l.list.Issuer))
		case !named && len(l.serials) > 0: // an empty CRL, such as the root CRL, has no effect
			out = append(out, fmt.Sprintf("the CRL of %q has no CA in the bundle: it applies only to certificates that are presented together with that issuer", l.list.Issuer))
		}
		if end := l.list.NextUpdate; !end.IsZero() && now.After(end) {
			out = append(out, fmt.Sprintf("the CRL of %q expired at %s: the certificates on it are still rejected, but later revocations are unknown",
				l.list.Issuer, end.UTC().Format(time.RFC3339)))
		}
	}
	return out
}

// mergeNewer returns the CRLs of next. If old has a newer CRL from the same signer, mergeNewer
// keeps the newer CRL and returns a note for the log.
func mergeNewer(old, next *revocations, anchors []*x509.Certificate) (*revocations, []string) {
	if old == nil || next == nil {
		return next, nil
	}
	merged := &revocations{lists: append([]*revocationList(nil), next.lists...)}
	var notes []string
	for i, n := range merged.lists {
		for _, o := range old.lists {
			if sameSigner(o, n, anchors) && older(n.list, o.list) {
				n, merged.lists[i] = o, o
				notes = append(notes, fmt.Sprintf("the CRL of %q is older than the loaded CRL, which remains in effect", n.list.Issuer))
			}
		}
	}
	return merged, notes
}

// sameSigner reports whether two CRLs have the same issuer name and scope and are signed by the
// same CA in the bundle.
func sameSigner(a, b *revocationList, anchors []*x509.Certificate) bool {
	if !certs.SameName(a.list.RawIssuer, b.list.RawIssuer) || delta(a.list) != delta(b.list) {
		return false
	}
	return slices.ContainsFunc(anchors, func(c *x509.Certificate) bool { return a.signedBy(c) && b.signedBy(c) })
}

func delta(l *x509.RevocationList) bool {
	return slices.ContainsFunc(l.Extensions, func(e pkix.Extension) bool { return e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 27}) })
}

// older reports whether the first CRL is older than the second. A CRL is older if its number or
// date is lower and neither value is higher. A CRL with a lower number but a later date is not
// older, because the CA may have reset its CRL counter.
func older(a, than *x509.RevocationList) bool {
	number := 0
	if a.Number != nil && than.Number != nil {
		number = a.Number.Cmp(than.Number)
	}
	date := a.ThisUpdate.Compare(than.ThisUpdate)
	return number <= 0 && date <= 0 && (number < 0 || date < 0)
}
