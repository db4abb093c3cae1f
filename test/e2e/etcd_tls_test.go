package e2e

import (
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestHardeningGuideRejectsInvalidCertificates follows the command lines of the etcd hardening guides: a server certificate, client
// authentication, a wildcard beside its own loopback address, and etcdctl with all three files.
func TestHardeningGuideRejectsInvalidCertificates(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.New(t, clustertest.Etcd, 1))
	ca, stranger, client := c.CA, testca.New(t, "stranger"), c.ClientCert
	expired := ca.Issue("expired", func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour)
	})
	serverOnly := ca.Issue("server-only", func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} })
	revoked := ca.Issue("revoked")
	foreign := stranger.Issue("foreign")
	crl := c.Path("ca.crl")
	testkit.Check(t, os.WriteFile(crl, ca.CRL(revoked), 0o644))
	// The guides give no peer certificates, so this is not the command line of the harness.
	m, server := c.Members[0], c.ServerCert
	url, peer := m.URL(clustertest.Client), "http://"+m.Address(clustertest.Peer)
	p := m.Spawn("etcd", "--name", "infra0", "--data-dir", m.DataDir,
		"--cert-file", server.CertFile(), "--key-file", server.KeyFile(), "--client-cert-auth", "--trusted-ca-file", ca.CertFile(), "--client-crl-file", crl,
		"--listen-client-urls", fmt.Sprintf("https://0.0.0.0:%d,%s", m.Port(clustertest.Client), url), "--advertise-client-urls", url,
		"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", "infra0="+peer)
	p.AwaitLog(clustertest.ReadyLine)
	if out, err := c.Etcdctl("put", "foo", "bar"); err != nil || strings.TrimSpace(out) != "OK" {
		t.Fatalf("put with a good certificate: %v\n%s", err, out)
	}
	if out, err := c.Etcdctl("get", "foo"); err != nil || out != "foo\nbar\n" {
		t.Fatalf("get with a good certificate: %v\n%q", err, out)
	}
	var refusals sync.WaitGroup // etcdctl retries until its timeout
	defer refusals.Wait()
	for _, bad := range []struct {
		name string
		pair *testca.Pair
		want string // what the server's log must say of it
	}{
		{"no certificate", nil, "certificate"},
		{"a certificate of another CA", foreign, "foreign"},
		{"an expired certificate", expired, "expired"},
		{"a revoked certificate", revoked, "revoked"},
		{"a serverAuth-only certificate", serverOnly, "server-only"},
	} {
		refusals.Go(func() {
			if out, err := c.EtcdctlAs(bad.pair, "--dial-timeout=3s", "--command-timeout=3s", "get", "foo"); err == nil || strings.Contains(out, "bar") {
				t.Errorf("a client with %s was served, want a refusal:\n%s", bad.name, out)
			}
		})
		p.AwaitLog(bad.want)
	}
	refusals.Wait()
	if out, err := c.Etcdctl("get", "foo"); err != nil || out != "foo\nbar\n" {
		t.Fatalf("the server does not serve after the refusals: %v\n%s", err, out)
	}
	out, err := exec.Command("curl", "--silent", "--noproxy", "*", "--max-time", "5", "--cacert", ca.CertFile(), "--cert", client.CertFile(), "--key", client.KeyFile(),
		url+"/v3/kv/range", "-X", "POST", "-d", `{"key":"Zm9v"}`).CombinedOutput()
	if err != nil || !strings.Contains(string(out), `"value":"YmFy"`) {
		t.Errorf("the gateway over the guide's curl line: %v\n%s", err, out)
	}
	if err := p.Stop(); err != nil {
		t.Errorf("the server did not exit cleanly: %v", err)
	}
}

// TestPeerPortRejectsUntrustedClients is the guides' two-member cluster with peer certificates, and one with --auto-tls.
func TestPeerPortRejectsUntrustedClients(t *testing.T) {
	t.Parallel()
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 2))
	c.MustCtl("put", "foo", "bar")
	if out := c.MustCtl("get", "foo", "--print-value-only"); out != "bar\n" {
		t.Fatalf("get = %q, want bar", out)
	}
	// A peer port refuses a stranger's certificate and a client without one.
	stranger := testca.New(t, "stranger").Issue("stranger")
	for _, args := range [][]string{{}, {"--cert", stranger.CertFile(), "--key", stranger.KeyFile()}} {
		all := append([]string{"--silent", "--noproxy", "*", "--show-error", "--max-time", "5", "--cacert", c.CA.CertFile(),
			c.Members[0].URL(clustertest.Peer) + "/version"}, args...)
		if out, err := exec.Command("curl", all...).CombinedOutput(); err == nil {
			t.Errorf("curl %v reached the peer port: %s", args, out)
		}
	}
	c.Members[0].AwaitLog("rejected connection on peer endpoint")
}

func TestAutoTLSClusterAcceptsWrites(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, clustertest.Etcd, 2)
	for _, m := range c.Members {
		args := m.Args()
		m.Process = m.Spawn(append(args[:slices.Index(args, "--cert-file")], "--auto-tls", "--peer-auto-tls")...)
	}
	for _, m := range c.Members {
		m.AwaitReady()
	}
	fixture.Run(t, clustertest.EtcdProgram(t, "etcdctl"), "--insecure-transport=false", "--insecure-skip-tls-verify", "--dial-timeout=30s", "--command-timeout=30s", "--endpoints", c.Members[0].URL(clustertest.Client), "put", "foo", "bar")
}
