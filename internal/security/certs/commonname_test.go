package certs

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"testing"
)

// TestCommonNameOfServer: without a DNS name the common name of a server says which host it is, to clients that are not
// written in Go, so it must be a name that the policy allows.
func TestCommonNameOfServer(t *testing.T) {
	t.Parallel()
	by, k := named(t, "/CN=ca"), key(t)
	address := []net.IP{net.IPv4(127, 0, 0, 1)}
	for _, c := range []struct {
		name, profile string
		dns           []string
		wildcards     bool
		allowed       bool
	}{
		{"bank.example.com", "server", nil, false, false},
		{"bank.example.com", "consul-agent", nil, false, false}, // a client that serves too
		{"bank.example.com", "client", nil, false, true},
		{"bank.example.com", "server", []string{"a.team.example"}, false, true}, // nobody looks at it then
		{"bank.example.com.", "server", nil, false, false},
		{"a.team.example", "server", nil, false, true},
		{"A.Team.Example", "server", nil, false, true},
		{"bank", "server", nil, false, false},
		{"10.0.0.1", "server", nil, false, false},
		{"127.0.0.1", "server", nil, false, true},
		{"::1", "server", nil, false, false},
		{"*.team.example", "server", nil, false, false},
		{"*.team.example", "server", nil, true, true},
		{"*.example", "server", nil, true, false},
		{"b*.team.example", "server", nil, true, false}, // OpenSSL takes it for a wildcard
		{"bänk.example.com", "server", nil, false, false},
		{"ｂａｎｋ.example.com", "server", nil, false, false}, // Java reads bank.example.com
		{"Bank of Example", "server", nil, false, true},
		{"ann@example.com", "server", nil, false, true},
	} {
		p := DefaultPolicy()
		p.SANs, p.Wildcards = []string{"dns:**.team.example", "ip:127.0.0.1"}, c.wildcards
		csr := ask(t, k, x509.CertificateRequest{Subject: pkix.Name{CommonName: c.name}, DNSNames: c.dns, IPAddresses: address})
		_, err := p.Certify(source(), by, Order{Form: form(t, c.profile), Request: csr})
		if c.allowed && err != nil {
			t.Errorf("%s as %s: %v", c.name, c.profile, err)
		} else if !c.allowed {
			refusal(t, c.name+" as "+c.profile, err, ErrPolicy, "common name")
		}
	}
	for _, name := range []string{"db1", "bänk.example.com", "10.0.0.1"} {
		p := DefaultPolicy()
		csr := ask(t, k, x509.CertificateRequest{Subject: pkix.Name{CommonName: name}, IPAddresses: address})
		if _, err := p.Certify(source(), by, Order{Form: form(t, "server"), Request: csr}); err != nil {
			t.Errorf("%s, by an authority for every name: %v", name, err)
		}
	}
}

// TestWildcardCoversAll: a wildcard needs a pattern that allows every host that it stands for.
func TestWildcardCoversAll(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		pattern, name string
		want          bool
	}{
		{"dns:x.example.com", "*.example.com", false}, {"dns:*.example.com", "*.example.com", true}, {"dns:*.example.com", "*.Example.com", true},
		{"dns:**.example.com", "*.example.com", true}, {"dns:**.example.com", "*.a.example.com", true}, {"dns:*.example.com", "*.a.example.com", false},
		{"dns:**.x.example.com", "*.example.com", false}, {"dns:**.example.com", "*.com", false}, {"dns:**.example.com", "*.notexample.com", false},
		{"dns:**", "*.example.com", true}, {"dns:*", "*.com", false}, {"ip:0.0.0.0/0", "*.example.com", false},
	} {
		p := Policy{SANs: []string{c.pattern}, Wildcards: true}
		if got := p.allow(altNames{dns: []string{c.name}}) == nil; got != c.want {
			t.Errorf("%s allows %s: %t", c.pattern, c.name, got)
		}
	}
}
