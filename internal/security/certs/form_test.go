package certs

import (
	"crypto/x509"
	"slices"
	"testing"
)

// TestKeyUsages: with an RSA key, only servers and mail get a key that others encrypt for.
func TestKeyUsages(t *testing.T) {
	t.Parallel()
	by, k := named(t, "/CN=x"), rsaKey(t, 2048)
	p := DefaultPolicy()
	p.Profiles, p.SANs = FormNames(), append(p.SANs, "uri:spiffe://example.com/db")
	for _, f := range Forms() {
		out, err := p.Certify(source(), by, Order{Form: f, Request: ask(t, k, x509.CertificateRequest{}), Hosts: []string{"db.example.com", "spiffe://example.com/db"}, Subject: DN{{"commonName", "db.example.com"}}})
		if err != nil {
			t.Fatalf("%s: %v", f.Name, err)
		}
		want := x509.KeyUsageDigitalSignature
		if slices.Contains([]string{"server", "peer", "docker-engine", "etcd-server", "etcd-peer", "swarm-node", "consul-server", "consul-agent", "mail", "spiffe"}, f.Name) {
			want |= x509.KeyUsageKeyEncipherment
		}
		if out.Leaf.KeyUsage != want {
			t.Errorf("%s: %b", f.Name, out.Leaf.KeyUsage)
		}
	}
}
