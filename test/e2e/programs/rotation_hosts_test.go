package programs

import (
	"fmt"
	"os"
	"strings"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

func newCertHost(s *fixture.TestCluster, kind string, n int, profile string) *fixture.CertHost {
	h := &fixture.CertHost{S: s, Kind: kind, Name: fmt.Sprint(kind, n), Address: fmt.Sprint("127.0.0.1:", testkit.FreePort(s.T)), Restarts: new(atomic.Int64)}
	s.Must("cert", "issue", "hosts", "--profile", profile, "--name", h.Name, "--host", "127.0.0.1", "--out", h.Name)
	return h
}

func etcdHosts(s *fixture.TestCluster, binary string) (hosts []*fixture.CertHost) {
	ports := []int{testkit.FreePort(s.T), testkit.FreePort(s.T), testkit.FreePort(s.T)}
	for i, port := range ports {
		h, peer := newCertHost(s, "etcd", i, "etcd-server"), fmt.Sprint("https://127.0.0.1:", port)
		h.Args = []string{
			binary, "--name", h.Name, "--data-dir", h.File("data"), "--listen-client-urls", "https://" + h.Address, "--advertise-client-urls", "https://" + h.Address,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--election-timeout=5000", "--heartbeat-interval=250", // the machine is shared
			"--initial-cluster", fmt.Sprintf("etcd0=https://127.0.0.1:%d,etcd1=https://127.0.0.1:%d,etcd2=https://127.0.0.1:%d", ports[0], ports[1], ports[2]),
		}
		for _, side := range []string{"--", "--peer-"} {
			h.Args = append(h.Args, side+"client-cert-auth", side+"cert-file", h.File("cert.pem"), side+"key-file", h.File("key.pem"), side+"trusted-ca-file", h.File("ca.pem"))
		}
		hosts = append(hosts, h)
		h.Restarts = hosts[0].Restarts // a leader that goes drops what others have forwarded
	}
	return hosts
}

func apiserverHost(s *fixture.TestCluster, n int, binary string, etcds []*fixture.CertHost) *fixture.CertHost {
	h := newCertHost(s, "kube-apiserver", n, "peer")
	s.MustOpenSSL("genrsa", "-out", h.File("sa.key"), "2048")
	var servers []string
	for _, e := range etcds {
		servers = append(servers, "https://"+e.Address)
	}
	_, port, _ := strings.Cut(h.Address, ":")
	h.Restarts = etcds[0].Restarts
	h.Args = []string{
		binary, "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--secure-port", port, "--anonymous-auth=false",
		"--tls-cert-file", h.File("cert.pem"), "--tls-private-key-file", h.File("key.pem"), "--client-ca-file", h.File("ca.pem"),
		"--etcd-servers", strings.Join(servers, ","), "--etcd-cafile", h.File("ca.pem"), "--etcd-certfile", h.File("cert.pem"), "--etcd-keyfile", h.File("key.pem"),
		"--service-cluster-ip-range=10.96.0.0/12", "--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file", h.File("sa.key"), "--service-account-signing-key-file", h.File("sa.key"),
	}
	return h
}

func dockerHost(s *fixture.TestCluster, n int) *fixture.CertHost {
	h := newCertHost(s, "dockerd", n, "docker-engine")
	testkit.Check(s.T, os.WriteFile(h.File("daemon.json"), []byte("{}"), 0o600))
	h.Args = []string{
		"unshare", "--mount", // its mounts end with it
		"dockerd", "--config-file", h.File("daemon.json"), "--bridge=none", "--iptables=false", "--ip6tables=false", "--storage-driver=vfs", "--data-root", h.File("data"),
		"--exec-root", "/run/" + h.Name, "--pidfile", h.File("pid"), "--cgroup-parent", os.Getenv(clustertest.CgroupVariable), "-H", "tcp://" + h.Address,
		"--tlsverify", "--tlscacert", h.File("ca.pem"), "--tlscert", h.File("cert.pem"), "--tlskey", h.File("key.pem"),
	}
	return h
}

func nginxHost(s *fixture.TestCluster, n int) *fixture.CertHost {
	h := newCertHost(s, "nginx", n, "server")
	testkit.Check(s.T, os.WriteFile(h.File("nginx.conf"), fmt.Appendf(nil, `daemon off; pid %[1]s/pid; error_log stderr;
events {}
http {
  access_log off;
  client_body_temp_path %[1]s/t1; proxy_temp_path %[1]s/t2; fastcgi_temp_path %[1]s/t3; uwsgi_temp_path %[1]s/t4; scgi_temp_path %[1]s/t5;
  server {
    listen %[2]s ssl; ssl_certificate %[1]s/cert.pem; ssl_certificate_key %[1]s/key.pem; ssl_client_certificate %[1]s/ca.pem; ssl_verify_client on;
    location / { return 200 "hello"; }
  }
}`, h.File(""), h.Address), 0o600))
	h.Args = []string{"nginx", "-c", h.File("nginx.conf")}
	h.Reload = strings.Join(h.Args, " ") + " -s reload"
	return h
}
