package pemfile

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"net"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func signTemplate(t testing.TB, template *x509.Certificate) []byte {
	t.Helper()
	key := testca.NewKey(t)
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	testkit.Check(t, err)
	return der
}

// signAddress returns a certificate that has address as a SAN and, with mask, as an excluded range.
func signAddress(t testing.TB, address, mask []byte) []byte {
	t.Helper()
	return signTemplate(t, &x509.Certificate{ExtraExtensions: []pkix.Extension{
		{Id: asn1.ObjectIdentifier{2, 5, 29, 17}, Value: slices.Concat([]byte{0x30, 18, 0x87, 16}, address)},
		{Id: asn1.ObjectIdentifier{2, 5, 29, 30}, Value: slices.Concat([]byte{0x30, 38, 0xa1, 36, 0x30, 34, 0x87, 32}, address, mask)},
	}})
}

func TestParseCertificateAcceptsMappedAddresses(t *testing.T) {
	address, mask := net.ParseIP("::ffff:10.0.0.0"), net.CIDRMask(104, 128)
	der := signAddress(t, address, mask)
	given := bytes.Clone(der)
	cert, err := ParseCertificate(der)
	testkit.Check(t, err)
	if !bytes.Equal(cert.Raw, given) || !bytes.Equal(der, given) {
		t.Error("the certificate's bytes have changed")
	}
	if err := cert.CheckSignature(cert.SignatureAlgorithm, cert.RawTBSCertificate, cert.Signature); err != nil {
		t.Errorf("checking the signature: %v", err)
	}
	if len(cert.IPAddresses) != 1 || !cert.IPAddresses[0].Equal(address) {
		t.Errorf("got the addresses %v, want %v", cert.IPAddresses, address)
	}
	if excluded := cert.ExcludedIPRanges; len(excluded) != 1 || !excluded[0].IP.Equal(address) || !bytes.Equal(excluded[0].Mask, mask) {
		t.Errorf("got the excluded ranges %v, want %v/104", excluded, address)
	}
}

func TestParseCertificateRejectsAttributeThatIsNoString(t *testing.T) {
	uniqueIdentifier := pkix.AttributeTypeAndValue{Type: asn1.ObjectIdentifier{2, 5, 4, 45}, Value: asn1.BitString{Bytes: []byte{1}, BitLength: 8}}
	der := signTemplate(t, &x509.Certificate{Subject: pkix.Name{ExtraNames: []pkix.AttributeTypeAndValue{uniqueIdentifier}}})
	if _, err := ParseCertificate(der); err == nil || !strings.Contains(err.Error(), "2.5.4.45 is not a string") {
		t.Errorf("got %v, want an error that names the attribute", err)
	}
}

func FuzzParseCertificate(f *testing.F) {
	for _, address := range []string{"::ffff:10.0.0.0", "::fffe:a00:0", "2001:db8::"} {
		f.Add(signAddress(f, net.ParseIP(address), net.CIDRMask(104, 128)))
	}
	f.Fuzz(func(t *testing.T, given []byte) {
		fuzztest.Limit(t, len(given))
		der := bytes.Clone(given)
		cert, err := ParseCertificate(der)
		if !bytes.Equal(der, given) {
			t.Errorf("the input is %x after parsing, want %x", der, given)
		}
		if err == nil && !bytes.Equal(cert.Raw, given) {
			t.Errorf("the certificate's bytes are %x, want %x", cert.Raw, given)
		}
	})
}
