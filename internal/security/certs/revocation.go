package certs

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"hash"
	"io"
	"math/big"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Revocation is one entry of a CRL.
type Revocation struct {
	Serial *big.Int
	At     time.Time
	Reason int // reason code (RFC 5280 section 5.3.1); 0 omits the reason
}

// Entries iterates over the entries of a CRL, always in the same order.
type Entries func(each func(Revocation) error) error

// EntriesOf returns an iterator over the entries in revoked.
func EntriesOf(revoked []Revocation) Entries {
	return func(each func(Revocation) error) error {
		for _, r := range revoked {
			if err := each(r); err != nil {
				return err
			}
		}
		return nil
	}
}

// List is a CRL. The entries are streamed on demand and never buffered, so memory use is
// independent of the number of entries.
type List struct {
	Issuer     *x509.Certificate
	Number     *big.Int // CRL number; must increase with each CRL from the same issuer
	This, Next time.Time
	Capped     bool   // cap revocation dates at This, because CRLs are backdated (RFC 5280 sections 5.1.2.4 and 5.1.2.6)
	Anonymous  bool   // omit the authority key identifier, because the issuer has no subject key identifier
	Hash       string // weakest allowed hash, as in Policy.MinHash; empty selects a hash that suits the key

	Base     *big.Int // if set, this is a delta CRL for full CRLs with this number or later (RFC 5280 section 5.2.4)
	Freshest []string // for a full CRL, the URLs of its delta CRLs (section 5.2.6)
}

// ListDate returns the thisUpdate for a CRL created now, where last is the thisUpdate of the
// previous CRL. The date is backdated like a certificate's NotBefore, because a client whose clock
// is behind rejects a CRL from the future and then fails to verify any certificate. The result is
// later than last, but never later than now.
func ListDate(now, last time.Time) time.Time {
	now = now.UTC().Truncate(time.Second)
	date := now.Add(-longBackdate)
	if next := last.Add(time.Second); next.After(date) {
		date = next
	}
	if date.After(now) {
		return now
	}
	return date
}

// Signature holds a CRL's signature and the encoded length of its entries. Given the Signature and
// the entries, the CRL can be written without the key.
type Signature struct {
	Bytes int64  `json:"bytes"` // encoded length of the entries
	Value []byte `json:"value"`
}

// errEntriesChanged is returned if the entries have changed since the CRL was signed.
var errEntriesChanged = errors.New("the CRL entries have changed since they were signed")

// Sign signs the CRL. Sign reads the entries twice, first to compute the encoded length and then to
// compute the hash.
func (l *List) Sign(rand io.Reader, signer crypto.Signer, lines Entries) (Signature, error) {
	if l.Issuer == nil || l.Issuer.KeyUsage&x509.KeyUsageCRLSign == 0 && (l.Issuer.KeyUsage != 0 || !l.Issuer.IsCA) { // a CA without keyUsage may sign anything
		return Signature{}, fmt.Errorf("cannot sign the CRL: %w", ErrAuthority)
	}
	var s Signature
	var line []byte
	err := lines(func(r Revocation) error {
		line = l.appendEntry(line[:0], r)
		s.Bytes += int64(len(line))
		return nil
	})
	if err != nil {
		return s, err
	}
	alg, sum, err := l.digest()
	if err != nil {
		return s, err
	}
	if err := l.writeBody(sum, s.Bytes, lines); err != nil {
		return s, err
	}
	s.Value, err = signer.Sign(rand, sum.Sum(nil), hashOf(alg))
	return s, err
}

// Write writes the CRL as DER. If the entries have changed since signing, Write may return an error
// only after the entries have been written.
func (l *List) Write(w io.Writer, s Signature, lines Entries) error {
	alg, sum, err := l.digest()
	if err != nil {
		return err
	}
	tail := append(algorithmID(alg), element(asn1.TagBitString, append([]byte{0}, s.Value...))...)
	body, err := l.body(s.Bytes)
	if err != nil {
		return err
	}
	if _, err := w.Write(header(asn1.TagSequence|0x20, body.total+int64(len(tail)))); err != nil {
		return err
	}
	if err := l.writeBody(io.MultiWriter(w, sum), s.Bytes, lines); err != nil {
		return err
	}
	if _, err := w.Write(tail); err != nil {
		return err
	}
	return verifyDigest(l.Issuer, alg, sum.Sum(nil), s.Value)
}

func (l *List) digest() (x509.SignatureAlgorithm, hash.Hash, error) {
	alg, err := algorithm(l.Issuer.PublicKey, hashNamed(l.Hash))
	if err != nil || hashOf(alg) == 0 {
		return 0, nil, fmt.Errorf("cannot sign a CRL with this key type: %w", errors.Join(err, ErrAuthority))
	}
	return alg, hashOf(alg).New(), nil
}

// listBody holds the signed bytes before and after the entries.
type listBody struct {
	head, foot []byte
	total      int64 // length of head, entries and foot
}

func (l *List) body(entryBytes int64) (listBody, error) {
	alg, _, err := l.digest()
	if err != nil {
		return listBody{}, err
	}
	list := []pkix.Extension{{Id: extensionID(20), Value: element(asn1.TagInteger, integer(l.Number))}}
	if !l.Anonymous {
		list = slices.Insert(list, 0, pkix.Extension{Id: extensionID(35), Value: element(asn1.TagSequence|0x20, element(0x80, l.Issuer.SubjectKeyId))})
	}
	if l.Base != nil {
		list = append(list, pkix.Extension{Id: extensionID(27), Critical: true, Value: element(asn1.TagInteger, integer(l.Base))})
	}
	if len(l.Freshest) > 0 {
		var points []byte
		for _, u := range l.Freshest { // distributionPoint, fullName, uniformResourceIdentifier
			points = append(points, element(asn1.TagSequence|0x20, element(0xa0, element(0xa0, element(0x86, []byte(u)))))...)
		}
		list = append(list, pkix.Extension{Id: extensionID(46), Value: element(asn1.TagSequence|0x20, points)})
	}
	extensions, err := asn1.Marshal(list)
	if err != nil {
		return listBody{}, err
	}
	inner := slices.Concat(element(asn1.TagInteger, []byte{1}), algorithmID(alg), l.Issuer.RawSubject, appendTime(nil, l.This), appendTime(nil, l.Next))
	b := listBody{foot: element(0xa0, extensions)}
	if entryBytes > 0 { // an empty revokedCertificates sequence must be omitted
		inner = append(inner, header(asn1.TagSequence|0x20, entryBytes)...)
	}
	content := int64(len(inner)) + entryBytes + int64(len(b.foot))
	b.head = append(header(asn1.TagSequence|0x20, content), inner...)
	b.total = int64(len(b.head)) + entryBytes + int64(len(b.foot))
	return b, nil
}

func (l *List) writeBody(w io.Writer, entryBytes int64, lines Entries) error {
	b, err := l.body(entryBytes)
	if err != nil {
		return err
	}
	if _, err := w.Write(b.head); err != nil {
		return err
	}
	var line []byte
	err = lines(func(r Revocation) error {
		line = l.appendEntry(line[:0], r)
		if entryBytes -= int64(len(line)); entryBytes < 0 {
			return errEntriesChanged
		}
		_, err := w.Write(line)
		return err
	})
	if err != nil {
		return err
	}
	if entryBytes != 0 {
		return errEntriesChanged
	}
	_, err = w.Write(b.foot)
	return err
}

// appendEntry appends the encoding of one entry. It avoids allocating intermediate elements,
// because a CRL may have millions of entries.
func (l *List) appendEntry(b []byte, r Revocation) []byte {
	if l.Capped && r.At.After(l.This) {
		r.At = l.This
	}
	start, serial := len(b), integer(r.Serial)
	b = append(appendHeader(b, asn1.TagInteger, int64(len(serial))), serial...)
	b = appendTime(b, r.At)
	if r.Reason != 0 { // a single extension: reasonCode (2.5.29.21)
		b = append(b, asn1.TagSequence|0x20, 12, asn1.TagSequence|0x20, 10, asn1.TagOID, 3, 0x55, 0x1d, 21, asn1.TagOctetString, 3, asn1.TagEnum, 1, byte(r.Reason))
	}
	return slices.Insert(b, start, appendHeader(make([]byte, 0, 2), asn1.TagSequence|0x20, int64(len(b)-start))...)
}

// integer returns the content of a non-negative INTEGER.
func integer(n *big.Int) []byte {
	b := n.Bytes()
	if len(b) == 0 || b[0]&0x80 != 0 {
		b = append([]byte{0}, b...)
	}
	return b
}

// appendTime appends t as UTCTime through 2049 and as GeneralizedTime after that (RFC 5280
// section 5.1.2.4).
func appendTime(b []byte, t time.Time) []byte {
	t = t.UTC()
	if t.Year() < 2050 {
		return t.AppendFormat(append(b, asn1.TagUTCTime, 13), "060102150405Z")
	}
	return t.AppendFormat(append(b, asn1.TagGeneralizedTime, 15), "20060102150405Z")
}

func element(tag byte, content []byte) []byte {
	return append(header(tag, int64(len(content))), content...)
}

// header returns the tag and length octets of a DER element.
func header(tag byte, n int64) []byte { return appendHeader(nil, tag, n) }

func appendHeader(b []byte, tag byte, n int64) []byte {
	if n < 0x80 {
		return append(b, tag, byte(n))
	}
	size := big.NewInt(n).Bytes()
	return append(append(b, tag, 0x80|byte(len(size))), size...)
}

func algorithmID(a x509.SignatureAlgorithm) []byte {
	null := []byte{asn1.TagNull, 0}
	rsaID := func(last byte) []byte {
		return element(asn1.TagSequence|0x20, append([]byte{asn1.TagOID, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, last}, null...))
	}
	ecID := func(last byte) []byte {
		return element(asn1.TagSequence|0x20, []byte{asn1.TagOID, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, last})
	}
	switch a {
	case x509.SHA256WithRSA:
		return rsaID(11)
	case x509.SHA384WithRSA:
		return rsaID(12)
	case x509.SHA512WithRSA:
		return rsaID(13)
	case x509.ECDSAWithSHA256:
		return ecID(2)
	case x509.ECDSAWithSHA384:
		return ecID(3)
	}
	return ecID(4)
}

// Reasons returns the RFC 5280 revocation reasons, keyed by code. certificateHold and removeFromCRL
// are not included, because revocation is permanent in Holdfast.
func Reasons() map[int]string {
	return map[int]string{
		0: "unspecified", 1: "keyCompromise", 2: "CACompromise", 3: "affiliationChanged", 4: "superseded", 5: "cessationOfOperation",
		9: "privilegeWithdrawn", 10: "AACompromise",
	}
}

// ParseReason returns the code of a revocation reason. An empty string means unspecified.
func ParseReason(word string) (int, error) {
	if word == "" {
		return 0, nil
	}
	var words []string
	for n, w := range Reasons() {
		if strings.EqualFold(w, word) {
			return n, nil
		}
		words = append(words, w)
	}
	slices.Sort(words)
	return 0, fault.New(fault.Invalid, "unknown reason").WithHint("the reason %q is not one of %s", word, strings.Join(words, ", "))
}

// verifyDigest checks a signature over a digest.
func verifyDigest(issuer *x509.Certificate, alg x509.SignatureAlgorithm, digest, signature []byte) error {
	ok := false
	switch k := issuer.PublicKey.(type) {
	case *rsa.PublicKey:
		ok = rsa.VerifyPKCS1v15(k, hashOf(alg), digest, signature) == nil
	case *ecdsa.PublicKey:
		ok = ecdsa.VerifyASN1(k, digest, signature)
	}
	if !ok {
		return errEntriesChanged
	}
	return nil
}

// Size returns the length of the encoded CRL in bytes.
func (l *List) Size(s Signature) (int64, error) {
	b, err := l.body(s.Bytes)
	if err != nil {
		return 0, err
	}
	alg, _, err := l.digest()
	if err != nil {
		return 0, err
	}
	content := b.total + int64(len(algorithmID(alg))+len(element(asn1.TagBitString, append([]byte{0}, s.Value...))))
	return int64(len(header(asn1.TagSequence|0x20, content))) + content, nil
}
