package authn

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"math/big"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Accepting an indirect CRL would silently ignore its entries for other issuers.
func TestIndirectCRLIsRejected(t *testing.T) {
	t.Parallel()
	ca := testca.New(t, "CA")
	for name, c := range map[string]struct {
		distributionPoint string
		accepted          bool
	}{
		"only user certificates": {"\x30\x03\x81\x01\xff", true},
		"indirect":               {"\x30\x03\x84\x01\xff", false},
		"truncated":              {"\x30\x05", false},
	} {
		der, err := x509.CreateRevocationList(rand.Reader, &x509.RevocationList{
			Number: big.NewInt(1), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour),
			ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 28}, Critical: true, Value: []byte(c.distributionPoint)}},
		}, ca.Cert, ca.Key)
		testkit.Check(t, err)
		if _, err := parseRevocations(der); (err == nil) != c.accepted {
			t.Errorf("%s: got error %v, want accepted = %t", name, err, c.accepted)
		}
	}
}
