package main

import (
	"crypto/x509"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// fixtures makes the certificates that the tests read from ../test and that their module does not carry.
func fixtures(t testkit.TB, dir string) {
	newCA := func(file string) *testca.Pair {
		ca, path := testca.New(t, file), filepath.Join(dir, file)
		testkit.Check(t, os.MkdirAll(filepath.Dir(path), 0o755))
		testkit.Check(t, os.WriteFile(path, ca.CertPEM(), 0o600))
		return ca
	}
	issue := func(ca *testca.Pair, base, name string, usages ...x509.ExtKeyUsage) {
		ca.Issue(name, func(c *x509.Certificate) {
			c.DNSNames, c.ExtKeyUsage, c.BasicConstraintsValid = []string{name, "consul.test", "localhost"}, usages, true
		}).Write(filepath.Join(dir, base+".crt"), filepath.Join(dir, base+".key"))
	}
	clients, hosts := newCA("client_certs/rootca.crt"), newCA("hostname/CertAuth.crt")
	newCA("ca_path/cert1.crt")
	newCA("ca_path/cert2.crt")
	issue(clients, "client_certs/server", "server.dc1.consul", x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
	issue(clients, "client_certs/client", "client.dc1.consul", x509.ExtKeyUsageClientAuth)
	issue(hosts, "hostname/Alice", "server.dc1.consul", x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth)
}
