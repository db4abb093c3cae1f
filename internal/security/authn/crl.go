package authn

import (
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// revocations are the CRLs of one file. Policy:
//   - a list applies to a certificate only if the key that issued the certificate has also signed the list;
//   - after its nextUpdate a list still applies, and the log has a warning;
//   - a list does not replace a newer one, by CRL number and date, that is in use (mergeNewer);
//   - a delta list adds to the full one; an entry "remove from CRL" revokes nothing; an indirect list is not used.
type revocations struct {
	lists []*revocationList
}

type revocationList struct {
	list    *x509.RevocationList
	serials map[string]struct{} // big-endian bytes

	mu     sync.Mutex
	signed map[string]bool // by the KeyDigest of an issuer: whether its key signed this list
}

const (
	reasonRemoveFromCRL = 8
	maxCRLs             = 256
)

// parseRevocations reads CRLs: one in DER, or any number in PEM.
func parseRevocations(data []byte) (*revocations, error) {
	blocks, err := pemfile.Find(data, pemfile.RevocationList, pemfile.Known)
	if err != nil {
		return nil, err
	}
	if len(blocks) > maxCRLs {
		return nil, fmt.Errorf("%d CRLs; %d are read at most", len(blocks), maxCRLs)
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
		return nil, fmt.Errorf("%w: it has to be version 2, which openssl ca makes with a crlnumber file in its configuration", err)
	}
	if err != nil {
		return nil, err
	}
	for _, e := range list.Extensions {
		if e.Critical && !e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 27}) && !e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 28}) {
			return nil, fmt.Errorf("critical extension %s is not understood", e.Id)
		}
		if e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 28}) && indirect(e.Value) {
			return nil, errors.New("an indirect CRL (certificates of other issuers) is not supported")
		}
	}
	l := &revocationList{list: list, serials: make(map[string]struct{}, len(list.RevokedCertificateEntries)), signed: map[string]bool{}}
	for _, e := range list.RevokedCertificateEntries {
		if e.ReasonCode != reasonRemoveFromCRL {
			l.serials[string(e.SerialNumber.Bytes())] = struct{}{}
		}
	}
	list.RevokedCertificateEntries, list.Raw = nil, nil // a list may have millions of entries; only the serial numbers are needed
	return l, nil
}

// indirect reads the indirectCRL flag of an IssuingDistributionPoint; one that cannot be read counts as indirect.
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

// by reports whether issuer signed l. The issuer does not need the cRLSign usage: a list can only make the checks stricter.
func (l *revocationList) by(issuer *x509.Certificate) bool {
	if !certs.SameName(l.list.RawIssuer, issuer.RawSubject) {
		return false
	}
	key := certs.KeyDigest(issuer)
	l.mu.Lock()
	defer l.mu.Unlock()
	ok, known := l.signed[key]
	if !known {
		ok = issuer.CheckSignature(l.list.SignatureAlgorithm, l.list.RawTBSRevocationList, l.list.Signature) == nil
		if len(l.signed) < 16 { // a rotation has far fewer keys with the same name
			l.signed[key] = ok
		}
	}
	return ok
}

// revoked returns the certificate of chain (leaf first, each followed by its issuer) that a list names, or nil.
func (r *revocations) revoked(chain []*x509.Certificate) *x509.Certificate {
	if r == nil {
		return nil
	}
	for i, c := range chain {
		issuer := c // only an anchor's own list can revoke it
		if i+1 < len(chain) {
			issuer = chain[i+1]
		}
		for _, l := range r.lists {
			if _, listed := l.serials[string(c.SerialNumber.Bytes())]; listed && l.by(issuer) {
				return c
			}
		}
	}
	return nil
}

// complaints lists the problems of the lists with respect to the CAs of the bundle, for the log and for status.
func (r *revocations) complaints(anchors []*x509.Certificate, now time.Time) []string {
	if r == nil {
		return nil
	}
	var out []string
	for _, l := range r.lists {
		named, signed := false, false
		for _, a := range anchors {
			named = named || certs.SameName(l.list.RawIssuer, a.RawSubject)
			signed = signed || l.by(a)
		}
		switch {
		case named && !signed:
			out = append(out, fmt.Sprintf("the CRL of %q is ignored: it is not signed by the CA of that name", l.list.Issuer))
		case !named && len(l.serials) > 0: // an empty list, such as that of a root, has no effect anyway
			out = append(out, fmt.Sprintf("the CRL of %q has no CA in the bundle: it counts only for certificates that bring that issuer along", l.list.Issuer))
		}
		if end := l.list.NextUpdate; !end.IsZero() && now.After(end) {
			out = append(out, fmt.Sprintf("the CRL of %q was to be renewed by %s: what it lists stays refused, later revocations are unknown",
				l.list.Issuer, end.UTC().Format(time.RFC3339)))
		}
	}
	return out
}

// mergeNewer returns the lists of next. Where old has a newer list of the same signer, it keeps that one and adds a note for the log.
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
				notes = append(notes, fmt.Sprintf("the CRL of %q is older than the one in force, which stays", n.list.Issuer))
			}
		}
	}
	return merged, notes
}

// sameSigner reports whether two lists are of the same issuer, by name, scope and, if the bundle has it, key.
func sameSigner(a, b *revocationList, anchors []*x509.Certificate) bool {
	if !certs.SameName(a.list.RawIssuer, b.list.RawIssuer) || delta(a.list) != delta(b.list) {
		return false
	}
	for _, c := range anchors {
		if a.by(c) && b.by(c) {
			return true
		}
	}
	return false
}

func delta(l *x509.RevocationList) bool {
	for _, e := range l.Extensions {
		if e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 27}) {
			return true
		}
	}
	return false
}

// older reports whether a is older than the other list: neither its number nor its date is greater. A CA that has lost its counter
// starts again with a low number and today's date, and such a list counts as newer.
func older(a, than *x509.RevocationList) bool {
	number := 0
	if a.Number != nil && than.Number != nil {
		number = a.Number.Cmp(than.Number)
	}
	date := a.ThisUpdate.Compare(than.ThisUpdate)
	return number <= 0 && date <= 0 && (number < 0 || date < 0)
}
