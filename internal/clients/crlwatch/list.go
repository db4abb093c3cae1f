package crlwatch

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"math/big"
	"slices"
	"time"

	"golang.org/x/crypto/cryptobyte"
	tags "golang.org/x/crypto/cryptobyte/asn1"
)

var errMalformed = errors.New("malformed CRL")

// serials is a set of serial numbers. It stores digests of the text form used in
// policy.Certificate, because digests have a fixed size and contain no pointers.
type serials map[[16]byte]struct{}

func digestOf(serial []byte) [16]byte {
	sum := sha256.Sum256(serial)
	return [16]byte(sum[:])
}

func (s serials) has(serial string) bool {
	_, ok := s[digestOf([]byte(serial))]
	return ok
}

// list is a CRL whose signature has been verified.
type list struct {
	cert       *x509.Certificate // issuer certificate
	number     *big.Int
	base       *big.Int // for a delta CRL, the number of the oldest full CRL that it applies to
	thisUpdate time.Time
	serials    serials
}

// olderThan reports whether l is older than other by both number and date. After a restore from
// backup, a newer CRL may have a lower number, but it has a later date.
func (l *list) olderThan(other *list) bool {
	number, date := l.number.Cmp(other.number), l.thisUpdate.Compare(other.thisUpdate)
	return number <= 0 && date <= 0 && (number < 0 || date < 0)
}

// parseCRL parses a CRL and verifies that one of certs signed it.
func parseCRL(der []byte, certs []*x509.Certificate) (*list, error) {
	head, lines, err := splitCRL(der)
	if err != nil {
		return nil, err
	}
	k := slices.IndexFunc(certs, func(c *x509.Certificate) bool { return head.CheckSignatureFrom(c) == nil })
	if k < 0 {
		return nil, errSigner.WithHint("the cluster's built-in CAs are not supported; use a CA created with `holdfast ca create`")
	}
	l := &list{cert: certs[k], number: head.Number, thisUpdate: head.ThisUpdate, serials: serials{}}
	for _, e := range head.Extensions {
		if value := cryptobyte.String(e.Value); e.Id.Equal(asn1.ObjectIdentifier{2, 5, 29, 27}) {
			if l.base = new(big.Int); !value.ReadASN1Integer(l.base) {
				return nil, errMalformed
			}
		}
	}
	var serial big.Int
	var text []byte
	for !lines.Empty() {
		var line cryptobyte.String
		if !lines.ReadASN1(&line, tags.SEQUENCE) || !line.ReadASN1Integer(&serial) {
			return nil, errMalformed
		}
		text = serial.Append(text[:0], 16)
		l.serials[digestOf(text)] = struct{}{}
	}
	return l, nil
}

// splitCRL separates the entries from a CRL and parses only the remainder with crypto/x509, which
// would allocate hundreds of bytes per entry.
func splitCRL(der cryptobyte.String) (head *x509.RevocationList, lines cryptobyte.String, err error) {
	var outer, signed, body cryptobyte.String
	if !der.ReadASN1(&outer, tags.SEQUENCE) || !outer.ReadASN1Element(&signed, tags.SEQUENCE) {
		return nil, nil, errMalformed
	}
	whole := signed
	ok := whole.ReadASN1(&body, tags.SEQUENCE)
	rest := body
	for range 5 { // version, algorithm, issuer, thisUpdate, nextUpdate
		ok = ok && rest.ReadAnyASN1(new(cryptobyte.String), new(tags.Tag))
	}
	before := body[:len(body)-len(rest)]
	if !ok || !rest.ReadOptionalASN1(&lines, nil, tags.SEQUENCE) {
		return nil, nil, errMalformed
	}
	var b cryptobyte.Builder
	b.AddASN1(tags.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1(tags.SEQUENCE, func(b *cryptobyte.Builder) { b.AddBytes(before); b.AddBytes(rest) })
		b.AddBytes(outer)
	})
	short, err := b.Bytes()
	if err != nil {
		return nil, nil, err
	}
	if head, err = x509.ParseRevocationList(short); err != nil {
		return nil, nil, err
	}
	if head.Number == nil || head.NextUpdate.IsZero() || len(head.RevokedCertificateEntries) > 0 {
		return nil, nil, errMalformed
	}
	head.RawTBSRevocationList = signed // the signature also covers the entries
	return head, lines, nil
}
