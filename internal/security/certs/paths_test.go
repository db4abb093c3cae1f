package certs

import (
	"crypto/x509"
	"testing"
)

// TestPathsRefuseTheSame: a good certificate does not make Paths pass one that CheckPath refuses.
func TestPathsRefuseTheSame(t *testing.T) {
	t.Parallel()
	by, p := named(t, "/CN=x"), DefaultPolicy()
	by.Paths, by.Certificate.ExtKeyUsage = new(Paths), []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
	request := ask(t, key(t), x509.CertificateRequest{DNSNames: []string{"a.example"}})
	certify := func(src Source, profile string) (*Certificate, error) {
		return p.Certify(src, by, Order{Form: form(t, profile), Request: request, Subject: DN{{"commonName", "a"}}})
	}
	good, err := certify(source(), "client")
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		_, err = certify(source(), "peer")
		refusal(t, "another usage", err, ErrPolicy, "serverAuth")
	}
	early := source()
	early.Now = early.Now.Add(-day)
	_, err = certify(early, "client")
	refusal(t, "before the authority begins", err, ErrPolicy, "not yet valid")

	limited, err := NewSelfSigned(source(), by.Signer, DN{{"commonName", "x"}}, 1000*day, Constraints{Permitted: []string{"dns:b.example"}})
	if err != nil {
		t.Fatal(err)
	}
	if by.Paths.check(now(), form(t, "client"), good.Leaf, []*x509.Certificate{limited}) == nil {
		t.Error("a name outside the constraints passes")
	}
}
