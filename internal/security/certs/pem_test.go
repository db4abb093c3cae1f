package certs

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"testing"
)

// TestEncodeCertificates compares the output with encoding/pem for every length of the last line.
func TestEncodeCertificates(t *testing.T) {
	t.Parallel()
	var list []*x509.Certificate
	var want []byte
	for n := range 150 {
		if got := EncodeCertificates(list...); !bytes.Equal(got, want) {
			t.Fatalf("%d certificates:\n%s\nwant:\n%s", n, got, want)
		}
		raw := bytes.Repeat([]byte{byte(n), 0xff, 0}, 50)[:n]
		list = append(list, &x509.Certificate{Raw: raw})
		want = append(want, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw})...)
	}
}
