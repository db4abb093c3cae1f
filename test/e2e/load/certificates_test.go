package load

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// refusesTLS reports whether a listener refuses a certificate. With TLS 1.3 a client may learn that only after its own handshake has succeeded,
// when it reads.
func refusesTLS(c *fixture.TestCluster, port int, p *testca.Pair, maxVersion uint16) bool {
	c.T.Helper()
	conf := &tls.Config{RootCAs: c.CA.Pool(), ServerName: "localhost", MinVersion: tls.VersionTLS12, MaxVersion: maxVersion, NextProtos: []string{"http/1.1"}}
	if p != nil {
		cert := p.TLS()
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil } // also if the server did not ask for this issuer
	}
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: 5 * time.Second}, "tcp", fmt.Sprintf("127.0.0.1:%d", port), conf)
	if err != nil {
		return true
	}
	defer conn.Close()
	testkit.Check(c.T, conn.SetDeadline(time.Now().Add(5*time.Second)))
	if _, err := io.WriteString(conn, "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		return true
	}
	answer := make([]byte, 1)
	n, _ := conn.Read(answer)
	return n == 0
}

// replace puts new contents in the place of a file at once, as a certificate manager does.
func replace(t *testing.T, from, to string) {
	t.Helper()
	data, err := os.ReadFile(from)
	testkit.Check(t, err)
	info, err := os.Stat(from)
	testkit.Check(t, err)
	testkit.Check(t, os.WriteFile(to+".new", data, info.Mode()))
	testkit.Check(t, os.Rename(to+".new", to))
}

// TestCertificateReplacementFailsNoRequest: certificates and the CRL are replaced under load, and every listener of every member refuses every kind of
// invalid certificate.
func TestCertificateReplacementFailsNoRequest(t *testing.T) {
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 3))
	crl := c.Path("cluster.crl")
	revoked := c.CA.Issue("revoked")
	testkit.Check(t, os.WriteFile(crl, c.CA.CRL(revoked), 0o644))
	for _, m := range c.Members {
		m.Flags = []string{"--client-crl-file", crl, "--peer-crl-file", crl}
	}
	c.Start()
	stranger := testca.New(t, "stranger")
	bad := map[string]*testca.Pair{
		"none": nil, "of another CA": stranger.Issue("foreign"), "revoked": revoked,
		"expired": c.CA.Issue("expired", func(x *x509.Certificate) {
			x.NotBefore, x.NotAfter = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour)
		}),
		"not yet valid": c.CA.Issue("early", func(x *x509.Certificate) { x.NotBefore = time.Now().Add(time.Hour) }),
		"serverAuth only": c.CA.Issue("server-only", func(x *x509.Certificate) {
			x.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
		}),
	}
	elsewhere := c.CA.Issue("elsewhere", func(x *x509.Certificate) { x.DNSNames, x.IPAddresses = nil, []net.IP{net.IPv4(192, 0, 2, 1)} })
	tried, passed := 0, 0
	try := func(name string, p *testca.Pair, ports []int) {
		for _, port := range ports {
			for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
				tried++
				if !refusesTLS(c, port, p, version) {
					passed++
					t.Errorf("a certificate that is %s was accepted on port %d", name, port)
				}
			}
		}
	}
	matrix := func() {
		for name, p := range bad {
			try(name, p, c.Ports(clustertest.Client))
			try(name, p, c.Ports(clustertest.Peer))
		}
		try("for another address", elsewhere, c.Ports(clustertest.Peer)) // clients have no address to be held to
		for _, port := range c.Ports(clustertest.Client) {
			if refusesTLS(c, port, c.ClientCert, tls.VersionTLS13) {
				t.Errorf("a good certificate was refused on port %d", port)
			}
		}
	}
	matrix()

	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	load, stop := context.WithCancel(ctx)
	var work sync.WaitGroup
	var asked, failed, connections atomic.Int64
	for i := range 6 {
		work.Go(func() {
			for load.Err() == nil {
				conf := c.Config([]string{c.Members[i%3].URL(clustertest.Client)})
				conf.DialOptions = append(conf.DialOptions, grpc.WithDisableRetry())
				cl, err := clientv3.New(conf)
				if err != nil {
					if load.Err() == nil {
						failed.Add(1)
						t.Errorf("connect: %v", err)
					}
					continue
				}
				connections.Add(1)
				for range 20 + 2000*(i%2) { // half of the clients stay for long, half come and go
					if load.Err() != nil {
						break
					}
					asked.Add(1)
					if _, err := cl.Put(load, fmt.Sprintf("k%d", i), "v"); err != nil && load.Err() == nil {
						failed.Add(1)
						t.Errorf("put: %v", err)
					}
				}
				cl.Close()
			}
		})
	}
	rotations := sample.Pick(3, 50)
	for i := range rotations {
		server, peer, gone := c.CA.Issue(fmt.Sprintf("server-%d", i)), c.CA.Issue(fmt.Sprintf("peer-%d", i)), c.CA.Issue(fmt.Sprintf("gone-%d", i))
		testkit.Check(t, os.WriteFile(crl+".made", c.CA.CRL(revoked, gone), 0o644))
		for _, move := range [][2]string{{server.KeyFile(), c.ServerCert.KeyFile()}, {server.CertFile(), c.ServerCert.CertFile()}, {peer.KeyFile(), c.PeerCert.KeyFile()}, {peer.CertFile(), c.PeerCert.CertFile()}, {crl + ".made", crl}} {
			replace(t, move[0], move[1])
		}
		ports := slices.Concat(c.Ports(clustertest.Client), c.Ports(clustertest.Peer))
		for _, port := range ports {
			want := server.Cert
			if slices.Contains(c.Ports(clustertest.Peer), port) {
				want = peer.Cert
			}
			testkit.Check(t, testkit.Poll(ctx, 15*time.Second, func() error { return presents(c, port, want) }))
		}
		replaced := time.Now()
		for _, port := range ports {
			testkit.Until(t, "the new CRL is in effect", func() bool { return refusesTLS(c, port, gone, tls.VersionTLS13) })
		}
		fixture.RequireWithin(t, 15*time.Second, replaced, "loading the new CRL")
	}
	stop()
	work.Wait()
	matrix()
	record.Figure(t, "certificate-replacement", "During %d replacements, %d of %s requests on %s connections failed. Of %d handshakes with invalid certificates, %d were accepted.",
		rotations, failed.Load(), fixture.Thousands(int(asked.Load())), fixture.Thousands(int(connections.Load())), tried, passed)
}

// presents returns nil if a listener presents the given certificate.
func presents(c *fixture.TestCluster, port int, want *x509.Certificate) error {
	conn, err := tls.Dial("tcp", fmt.Sprintf("127.0.0.1:%d", port), c.AdminTLS())
	if err != nil {
		return err
	}
	defer conn.Close()
	if got := conn.ConnectionState().PeerCertificates[0]; !got.Equal(want) {
		return fmt.Errorf("port %d presents %s, want %s", port, got.Subject, want.Subject)
	}
	return nil
}
