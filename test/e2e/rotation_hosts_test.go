package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// certHost is a host whose files `holdfast cert agent` keeps, with a program that wants client certificates.
type certHost struct {
	s              *testCluster
	name, kind     string
	address        string
	args           []string // of the program; none: the host is a client
	reload         string
	agent, program *testkit.Process

	restarts *atomic.Int64 // odd during a restart that may cut its requests
	balancer sync.Mutex    // held during a request, and while the host is out of its load balancer

	good, cut, failed atomic.Int64
}

func newCertHost(s *testCluster, kind string, n int, profile string) *certHost {
	h := &certHost{s: s, kind: kind, name: fmt.Sprint(kind, n), address: fmt.Sprint("127.0.0.1:", testkit.FreePort(s.t)), restarts: new(atomic.Int64)}
	s.Must("ca", "issue", "hosts", "--profile", profile, "--name", h.name, "--host", "127.0.0.1", "--out", h.name)
	return h
}

func (h *certHost) file(name string) string { return h.s.Path(h.name, name) }

func etcdHosts(s *testCluster, binary string) (hosts []*certHost) {
	ports := []int{testkit.FreePort(s.t), testkit.FreePort(s.t), testkit.FreePort(s.t)}
	for i, port := range ports {
		h, peer := newCertHost(s, "etcd", i, "etcd-server"), fmt.Sprint("https://127.0.0.1:", port)
		h.args = []string{
			binary, "--name", h.name, "--data-dir", h.file("data"), "--listen-client-urls", "https://" + h.address, "--advertise-client-urls", "https://" + h.address,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--election-timeout=5000", "--heartbeat-interval=250", // the machine is shared
			"--initial-cluster", fmt.Sprintf("etcd0=https://127.0.0.1:%d,etcd1=https://127.0.0.1:%d,etcd2=https://127.0.0.1:%d", ports[0], ports[1], ports[2]),
		}
		for _, side := range []string{"--", "--peer-"} {
			h.args = append(h.args, side+"client-cert-auth", side+"cert-file", h.file("cert.pem"), side+"key-file", h.file("key.pem"), side+"trusted-ca-file", h.file("ca.pem"))
		}
		hosts = append(hosts, h)
		h.restarts = hosts[0].restarts // a leader that goes drops what others have forwarded
	}
	return hosts
}

func apiserverHost(s *testCluster, n int, binary string, etcds []*certHost) *certHost {
	h := newCertHost(s, "kube-apiserver", n, "peer")
	s.mustOpenssl("genrsa", "-out", h.file("sa.key"), "2048")
	var servers []string
	for _, e := range etcds {
		servers = append(servers, "https://"+e.address)
	}
	_, port, _ := strings.Cut(h.address, ":")
	h.restarts = etcds[0].restarts
	h.args = []string{
		binary, "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--secure-port", port, "--anonymous-auth=false",
		"--tls-cert-file", h.file("cert.pem"), "--tls-private-key-file", h.file("key.pem"), "--client-ca-file", h.file("ca.pem"),
		"--etcd-servers", strings.Join(servers, ","), "--etcd-cafile", h.file("ca.pem"), "--etcd-certfile", h.file("cert.pem"), "--etcd-keyfile", h.file("key.pem"),
		"--service-cluster-ip-range=10.96.0.0/12", "--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file", h.file("sa.key"), "--service-account-signing-key-file", h.file("sa.key"),
	}
	return h
}

func dockerHost(s *testCluster, n int) *certHost {
	h := newCertHost(s, "dockerd", n, "docker-engine")
	check(s.t, os.WriteFile(h.file("daemon.json"), []byte("{}"), 0o600))
	h.args = []string{
		"unshare", "--mount", // its mounts end with it
		"dockerd", "--config-file", h.file("daemon.json"), "--bridge=none", "--iptables=false", "--ip6tables=false", "--storage-driver=vfs", "--data-root", h.file("data"),
		"--exec-root", "/run/" + h.name, "--pidfile", h.file("pid"), "--cgroup-parent", os.Getenv(clustertest.CgroupVariable), "-H", "tcp://" + h.address,
		"--tlsverify", "--tlscacert", h.file("ca.pem"), "--tlscert", h.file("cert.pem"), "--tlskey", h.file("key.pem"),
	}
	return h
}

func nginxHost(s *testCluster, n int) *certHost {
	h := newCertHost(s, "nginx", n, "server")
	check(s.t, os.WriteFile(h.file("nginx.conf"), fmt.Appendf(nil, `daemon off; pid %[1]s/pid; error_log stderr;
events {}
http {
  access_log off;
  client_body_temp_path %[1]s/t1; proxy_temp_path %[1]s/t2; fastcgi_temp_path %[1]s/t3; uwsgi_temp_path %[1]s/t4; scgi_temp_path %[1]s/t5;
  server {
    listen %[2]s ssl; ssl_certificate %[1]s/cert.pem; ssl_certificate_key %[1]s/key.pem; ssl_client_certificate %[1]s/ca.pem; ssl_verify_client on;
    location / { return 200 "hello"; }
  }
}`, h.file(""), h.address), 0o600))
	h.args = []string{"nginx", "-c", h.file("nginx.conf")}
	h.reload = strings.Join(h.args, " ") + " -s reload"
	return h
}

// boot starts the agent and then the program, as their units do.
func (h *certHost) boot() {
	h.s.t.Helper()
	h.agent = h.s.NewHost(h.name).Spawn("cert", "agent", h.file(""), "--reload", h.reload)
	h.agent.AwaitLog("certificate agent started")
	h.start()
}

func (h *certHost) start() {
	if h.args == nil {
		return
	}
	h.program = testkit.Spawn(h.s.t, exec.Command(h.args[0], h.args[1:]...))
}

func (h *certHost) stop() {
	if h.program == nil {
		return
	}
	h.program.Signal(syscall.SIGTERM)
	select {
	case <-h.program.Done():
	case <-time.After(90 * time.Second): // as systemd does
		h.program.Kill()
	}
}

// restart returns when the program answers again. An API server leaves its load balancer for that, so none of its requests is excused.
func (h *certHost) restart(client *certHost) {
	h.s.t.Helper()
	if h.kind == "kube-apiserver" {
		h.balancer.Lock()
		defer h.balancer.Unlock()
	} else {
		h.restarts.Add(1)
		defer h.restarts.Add(1)
	}
	h.stop()
	h.start()
	h.await(client.tls())
}

// await returns when the program serves a client.
func (h *certHost) await(conf *tls.Config) {
	h.s.t.Helper()
	if h.program == nil {
		return
	}
	if err := testkit.Poll(h.s.t.Context(), 4*time.Minute, func() error {
		if !h.program.Running() {
			return testkit.Permanent(errors.New("the program has exited"))
		}
		return h.ask(conf)
	}); err != nil {
		h.s.t.Fatalf("%s does not serve: %v", h.name, err)
	}
}

// trusts reports whether ca.pem has that text.
func (h *certHost) trusts(bundle string) bool {
	have, err := os.ReadFile(h.file("ca.pem"))
	return err == nil && string(have) == bundle
}

// tls reads the host's files as they are now.
func (h *certHost) tls() *tls.Config {
	conf := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	pair, err := tls.LoadX509KeyPair(h.file("cert.pem"), h.file("key.pem"))
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, err }
	if bundle, err := os.ReadFile(h.file("ca.pem")); err == nil {
		conf.RootCAs.AppendCertsFromPEM(bundle)
	}
	return conf
}

// ask makes one request with a handshake of its own, and does not repeat it. Those to etcd and kube-apiserver write.
func (h *certHost) ask(conf *tls.Config) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	method, path, body := http.MethodGet, "/", ""
	switch h.kind {
	case "etcd":
		conn, err := grpc.NewClient(h.address, grpc.WithTransportCredentials(credentials.NewTLS(conf)), grpc.WithNoProxy())
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: []byte(h.name)})
		return err
	case "dockerd":
		path = "/containers/json"
	case "kube-apiserver":
		method, path, body = http.MethodPost, "/api/v1/namespaces/default/configmaps", fmt.Sprintf(`{"metadata":{"name":"%s-%d"}}`, h.name, time.Now().UnixNano())
	}
	req, err := http.NewRequestWithContext(ctx, method, "https://"+h.address+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := (&http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("%s: %s", resp.Status, bytes.TrimSpace(text))
	}
	return err
}

// load asks up to 20 times a second until ctx ends.
func (h *certHost) load(ctx context.Context, client *certHost) {
	for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
		h.balancer.Lock()
		before := h.restarts.Load()
		err := h.ask(client.tls())
		h.balancer.Unlock()
		switch {
		case err == nil:
			h.good.Add(1)
		case (before%2 == 1 || h.restarts.Load() != before) && !strings.Contains(err.Error(), "certificate"):
			h.cut.Add(1)
		case h.failed.Add(1) <= 5:
			h.s.t.Errorf("%s: %v", h.name, err)
		}
	}
}
