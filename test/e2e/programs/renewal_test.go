package programs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestProgramsServeWhileCertificatesAreRenewed: nginx and etcd serve with certificates that live for half a minute and that `holdfast cert agent` renews. No request fails, also while
// the cluster is away.
func TestProgramsServeWhileCertificatesAreRenewed(t *testing.T) {
	t.Parallel()
	nginx := fixture.Program(t, "nginx")
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	s.Must("ca", "create", "short", "--mode", "self-signed", "--cert-ttl", "30s", "--max-ttl", "1d")
	s.Must("cert", "issue", "short", "--profile", "server", "--name", "site", "--host", "127.0.0.1", "--out", s.Path("site"))
	s.Must("cert", "issue", "short", "--profile", "etcd-server", "--name", "etcd", "--host", "127.0.0.1", "--out", s.Path("etcd"))
	sitePort, metricsPort := testkit.FreePort(t), testkit.FreePort(t)

	conf := s.Path("nginx.conf")
	testkit.Check(t, os.WriteFile(conf, fmt.Appendf(nil, `daemon off; master_process on; pid %[1]s/nginx.pid; error_log stderr;
events {}
http {
  access_log off;
  client_body_temp_path %[1]s/t1; proxy_temp_path %[1]s/t2; fastcgi_temp_path %[1]s/t3; uwsgi_temp_path %[1]s/t4; scgi_temp_path %[1]s/t5;
  server { listen 127.0.0.1:%[2]d ssl; ssl_certificate %[1]s/site.crt; ssl_certificate_key %[1]s/site.key; location / { return 200 "hello"; } }
}`, s.Path(), sitePort), 0o600))
	testkit.Check(t, os.WriteFile(s.Path("agent.yaml"), fmt.Appendf(nil, `
metrics: 127.0.0.1:%[3]d
certificates:
  - {dir: %[1]s/site, copy: {cert: %[1]s/site.crt, key: %[1]s/site.key}, reload: [%[2]s, -c, %[1]s/nginx.conf, -s, reload]}
  - {dir: %[1]s/etcd}
`, s.Path(), nginx, metricsPort), 0o600))
	agent := s.NewHost("app").Spawn("cert", "agent", "--config", s.Path("agent.yaml"))
	testkit.Until(t, "the agent writes the files of nginx", func() bool { _, err := os.Stat(s.Path("site.crt")); return err == nil })
	master := exec.Command(nginx, "-c", conf)
	master.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM}
	web := testkit.Spawn(t, master)
	t.Cleanup(func() { web.Stop() }) // SIGKILL would leave its workers running
	etcd := clustertest.New(t, clustertest.Etcd, 1).Members[0]
	fixture.LaunchEtcd(etcd, clustertest.EtcdProgram(t, "etcd"), "--cert-file", s.Path("etcd", "cert.pem"), "--key-file", s.Path("etcd", "key.pem"), "--client-cert-auth=false", "--trusted-ca-file=")

	bundle, err := os.ReadFile(s.Path("site", "ca.pem"))
	testkit.Check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(bundle)
	trust := &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
	site := &http.Client{Transport: &http.Transport{TLSClientConfig: trust, DisableKeepAlives: true}, Timeout: 10 * time.Second}
	get := func() (serial string, err error) {
		resp, err := site.Get(fmt.Sprintf("https://127.0.0.1:%d/", sitePort))
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if string(text) != "hello" {
			return "", fmt.Errorf("%q: %w", text, err)
		}
		return resp.TLS.PeerCertificates[0].SerialNumber.Text(16), err
	}
	put := func() (serial string, err error) { // each with a handshake of its own
		conf := trust.Clone()
		conf.VerifyConnection = func(cs tls.ConnectionState) error {
			serial = cs.PeerCertificates[0].SerialNumber.Text(16)
			return nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{etcd.Address(clustertest.Client)}, TLS: conf, Context: ctx, Logger: zap.NewNop()})
		if err != nil {
			return "", err
		}
		defer c.Close()
		_, err = c.Put(ctx, "k", "v")
		return serial, err
	}
	testkit.Until(t, "nginx answers", func() bool { _, err := get(); return err == nil })
	testkit.Until(t, "etcd answers", func() bool { _, err := put(); return err == nil })

	var work sync.WaitGroup
	end := time.Now().Add(75 * time.Second) // more than twice the life of a certificate
	for name, ask := range map[string]func() (string, error){"nginx": get, "etcd": put} {
		work.Go(func() {
			good, bad, serials := 0, 0, map[string]bool{}
			for ; time.Now().Before(end); fixture.Wait(t.Context(), 25*time.Millisecond) {
				serial, err := ask()
				if err != nil {
					bad++
					t.Errorf("%s: %v", name, err)
					if bad == 10 {
						return
					}
					continue
				}
				good, serials[serial] = good+1, true
			}
			t.Logf("%s: %d requests with %d certificates, %d failed", name, good, len(serials), bad)
			if len(serials) < 3 {
				t.Errorf("%s presented %d certificates, want at least 3", name, len(serials))
			}
		})
	}
	work.Wait()

	// The host has its certificates when the cluster is away, and metrics say that they are not renewed. When it is back, so are they.
	member := s.Members[0].Cmd.Process
	testkit.Check(t, member.Signal(syscall.SIGSTOP))
	defer member.Signal(syscall.SIGCONT)
	metrics := func() string {
		resp, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/metrics", metricsPort))
		testkit.Check(t, err)
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		testkit.Check(t, err)
		return string(text)
	}
	testkit.Until(t, "the agent counts failures", func() bool {
		return strings.Contains(metrics(), `holdfast_agent_failures_total{dir="`+s.Path("site")+`",step="renew"}`)
	})
	testkit.Until(t, "the certificate has expired", func() bool { _, err := get(); return err != nil })
	testkit.Check(t, member.Signal(syscall.SIGCONT))
	testkit.Until(t, "the expired certificate of nginx is renewed", func() bool { _, err := get(); return err == nil })
	testkit.Until(t, "the certificate of etcd is renewed", func() bool { _, err := put(); return err == nil })
	testkit.Check(t, agent.Stop())
}
