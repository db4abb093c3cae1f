package certs

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"math/big"
	"testing"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

// FuzzSignWithNonce: any nonce gives a response that verifies, and a malformed draft does not panic.
func FuzzSignWithNonce(f *testing.F) {
	k := fuzzKey(f)
	cert, err := NewSelfSigned(source(), k, DN{{fieldCommon, "web"}}, day, Constraints{})
	if err != nil {
		f.Fatal(err)
	}
	draft, err := ocsp.CreateResponse(cert, cert, ocsp.Response{SerialNumber: big.NewInt(9), ThisUpdate: now()}, Unsigned{k})
	if err != nil {
		f.Fatal(err)
	}
	if _, err := ocsp.ParseResponse(draft, cert); err == nil {
		f.Fatal("the draft is signed")
	}
	f.Add([]byte{4, 1, 7})
	f.Add([]byte{})
	f.Add(draft)
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.Limit(t, len(data))
		if der, err := SignWithNonce(rand.Reader, data, nil, k, x509.ECDSAWithSHA256); (err == nil) == (der == nil) {
			t.Errorf("%d bytes and %v", len(der), err)
		}
		der, err := SignWithNonce(rand.Reader, draft, data, k, x509.ECDSAWithSHA256)
		if err != nil {
			t.Fatal(err)
		}
		if r, err := ocsp.ParseResponse(der, cert); err != nil || !bytes.HasSuffix(r.TBSResponseData, data) || r.SerialNumber.Int64() != 9 {
			t.Errorf("%+v, %v", r, err)
		}
	})
}
