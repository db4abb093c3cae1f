package upgrades

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/go-acme/lego/v5/certcrypto"
	"github.com/go-acme/lego/v5/certificate"
	"github.com/go-acme/lego/v5/lego"
	"github.com/go-acme/lego/v5/registration"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// The copies of ca.pem that the stock clients of a decade have. No agent maintains them.
const (
	clusterCopy = "cluster-ca.pem"
	webCopy     = "web-ca.pem"
)

// copyCA saves the current ca.pem of a directory under another name.
func (d *decade) copyCA(dir, name string) {
	text, err := os.ReadFile(d.Path(dir, "ca.pem"))
	testkit.Check(d.T, err)
	testkit.Check(d.T, os.WriteFile(d.Path(name), text, 0o600))
}

// trusting returns the configuration of a Go client that has loaded a copy of ca.pem.
func (d *decade) trusting(name string) *tls.Config {
	text, err := os.ReadFile(d.Path(name))
	testkit.Check(d.T, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(text)
	return &tls.Config{RootCAs: roots, Time: d.clock.Now}
}

// reloaded returns the current certificate in a directory, as a program has it after a reload.
func (d *decade) reloaded(dir string) (*tls.Certificate, error) {
	pair, err := tls.LoadX509KeyPair(d.Path(dir, "cert.pem"), d.Path(dir, "key.pem"))
	return &pair, err
}

// opensslGet sends a request with openssl s_client, and returns an error unless the status is 200.
func (d *decade) opensslGet(address, path string, args ...string) error {
	ctx, cancel := context.WithTimeout(d.T.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "openssl", append([]string{
		"s_client", "-quiet", "-connect", address, "-verify_return_error", "-verify_ip", "127.0.0.1",
		"-no-CApath", "-no-CAstore", "-attime", fmt.Sprint(d.clock.Now().Unix()),
	}, args...)...)
	cmd.Dir, cmd.Stdin = d.Dir, strings.NewReader("GET "+path+" HTTP/1.0\r\n\r\n")
	out, err := cmd.CombinedOutput()
	if !strings.Contains(string(out), "HTTP/1.0 200") {
		return fmt.Errorf("openssl (%v): %s", err, out)
	}
	return nil
}

// addStoreClients adds clients of the etcd API, which have the certificate in the directory app.
func (d *decade) addStoreClients() {
	d.copyCA("app", clusterCopy)
	conf := d.trusting(clusterCopy)
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return d.reloaded("app") }
	dial := func() (*clientv3.Client, error) {
		return clientv3.New(clientv3.Config{Endpoints: []string{d.serving.URL(clustertest.Client)}, TLS: conf, Logger: zap.NewNop()})
	}
	reader, err := dial()
	testkit.Check(d.T, err)
	d.T.Cleanup(func() { reader.Close() })
	writes := 0
	d.clients["the Go client of the store"] = func() error {
		ctx, cancel := context.WithTimeout(d.T.Context(), time.Minute)
		defer cancel()
		writer, err := dial()
		if err != nil {
			return err
		}
		defer writer.Close()
		if _, err := writer.Put(ctx, fmt.Sprint("/app/", writes), "v"); err != nil {
			return err
		}
		writes++
		// The reader keeps its connection until the member closes it at the certificate's expiry.
		if reader.Endpoints()[0] != writer.Endpoints()[0] {
			reader.SetEndpoints(writer.Endpoints()...)
		}
		got, err := reader.Get(ctx, "/app/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && got.Count != int64(writes) {
			err = fmt.Errorf("the store has %d keys, want %d", got.Count, writes)
		}
		return err
	}
	d.clients["the OpenSSL client of the store"] = func() error {
		return d.opensslGet(d.serving.Address(clustertest.Client), "/version", "-CAfile", clusterCopy, "-cert", "app/cert.pem", "-cert_chain", "app/cert.pem", "-key", "app/key.pem")
	}
}

// addSiteClients starts a web server with the certificate in the directory site, and adds its clients.
func (d *decade) addSiteClients() {
	d.loadWebCA()
	listener, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return d.reloaded("site") },
	})
	testkit.Check(d.T, err)
	site := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})}
	go site.Serve(listener)
	d.T.Cleanup(func() { site.Close() })
	d.clients["the Go client of the site"] = func() error {
		conn, err := tls.Dial("tcp", listener.Addr().String(), d.web)
		if err == nil {
			conn.Close()
		}
		return err
	}
	d.clients["the OpenSSL client of the site"] = func() error { return d.opensslGet(listener.Addr().String(), "/", "-CAfile", webCopy) }
}

// loadWebCA gives the stock clients of the CA web its current ca.pem.
func (d *decade) loadWebCA() {
	testkit.Check(d.T, os.WriteFile(d.Path(webCopy), []byte(d.Must("ca", "show", "web", "--output", "ca")), 0o600))
	d.web = d.trusting(webCopy)
}

// addACMEClient adds lego, with one account for the whole decade.
func (d *decade) addACMEClient() {
	o := fixture.NewOrderer(d.T)
	d.Must("ca", "acme", "web", "--on", "--resolver", o.Nameserver, "--root-out", "acme-root.pem")
	conf := lego.NewConfig(o)
	conf.CADirURL = d.serving.URL(clustertest.Public) + "/acme/web/directory"
	conf.HTTPClient = &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		TLSClientConfig: d.trusting("acme-root.pem"), DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", d.serving.Address(clustertest.Public))
		},
	}}
	client, err := lego.NewClient(conf)
	testkit.Check(d.T, err)
	testkit.Check(d.T, client.Challenge.SetDNS01Provider(o, fixture.SkipPropagationCheck))
	o.Account, err = client.Registration.Register(d.T.Context(), registration.RegisterOptions{TermsOfServiceAgreed: true})
	testkit.Check(d.T, err)
	var chain []*x509.Certificate
	d.clients["the ACME client"] = func() error {
		if chain == nil || chain[0].NotAfter.Sub(d.clock.Now()) < decadeStep+time.Hour {
			got, err := client.Certificate.Obtain(d.T.Context(), certificate.ObtainRequest{KeyType: certcrypto.EC256, Domains: []string{"acme.example.com"}, Bundle: true})
			if err != nil {
				return err
			}
			if chain, err = certs.ParseCertificates(got.Certificate); err != nil {
				return err
			}
		}
		intermediates := x509.NewCertPool()
		for _, c := range chain[1:] {
			intermediates.AddCert(c)
		}
		_, err := chain[0].Verify(x509.VerifyOptions{Roots: d.web.RootCAs, Intermediates: intermediates, CurrentTime: d.clock.Now()})
		return err
	}
}

// addConsulClient starts an enrolled agent, and adds a program that writes through it.
func (d *decade) addConsulClient() {
	agent := d.NewAgent("agent")
	agent.Launch()
	d.renewed = append(d.renewed, agent.Path("identity", "cert.pem"))
	token, err := os.ReadFile(d.Path("app", "consul-token"))
	testkit.Check(d.T, err)
	write := func() error {
		r, err := http.NewRequestWithContext(d.T.Context(), http.MethodPut, agent.URL(clustertest.ConsulHTTP)+"/v1/kv/app/key", strings.NewReader("v"))
		testkit.Check(d.T, err)
		r.Header.Set("X-Consul-Token", strings.TrimSpace(string(token)))
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			return err
		}
		defer answer.Body.Close()
		if body, _ := io.ReadAll(answer.Body); strings.TrimSpace(string(body)) != "true" {
			return errors.New(answer.Status + ": " + string(body))
		}
		return nil
	}
	testkit.Eventually(d.T, "the agent serves", write)
	d.clients["the client of the Consul agent"] = write
}
