package e2e

import (
	"bytes"
	"crypto/tls"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// guidePKI makes a CA and one certificate for every host with openssl, as the guide does, but with SHA-256.
func guidePKI(t *testing.T, dir string) {
	t.Helper()
	if _, err := exec.LookPath("openssl"); err != nil {
		t.Skip("openssl is not installed")
	}
	testkit.Check(t, os.WriteFile(filepath.Join(dir, "myca.conf"), []byte(`[ ca ]
default_ca = myca
[ myca ]
unique_subject = no
new_certs_dir = .
certificate = ca.cert
database = certindex
private_key = privkey.pem
serial = serial
default_days = 3650
default_md = sha256
policy = myca_policy
x509_extensions = myca_extensions
[ myca_policy ]
commonName = supplied
stateOrProvinceName = supplied
countryName = supplied
emailAddress = optional
organizationName = supplied
organizationalUnitName = optional
[ myca_extensions ]
basicConstraints = CA:false
subjectKeyIdentifier = hash
authorityKeyIdentifier = keyid:always
keyUsage = digitalSignature,keyEncipherment
extendedKeyUsage = serverAuth,clientAuth
`), 0o600))
	testkit.Check(t, os.WriteFile(filepath.Join(dir, "serial"), []byte("000a\n"), 0o600))
	testkit.Check(t, os.WriteFile(filepath.Join(dir, "certindex"), nil, 0o600))
	for _, args := range [][]string{
		{"req", "-newkey", "rsa:2048", "-days", "3650", "-x509", "-nodes", "-keyout", "privkey.pem", "-out", "ca.cert", "-subj", "/C=US/ST=New York/L=New York City/O=Example/CN=ConsulCA"},
		{"req", "-newkey", "rsa:2048", "-nodes", "-out", "consul.csr", "-keyout", "consul.key", "-subj", "/C=US/ST=New York/L=New York City/O=Example/CN=*.example.com"},
		{"ca", "-batch", "-config", "myca.conf", "-notext", "-in", "consul.csr", "-out", "consul.cert"},
	} {
		cmd := exec.Command("openssl", args...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("openssl %v: %v\n%s", args, err, out)
		}
	}
}

// These limits are shorter than the minute after which anti-entropy would repair a missed update.
const (
	syncLimit       = 10 * time.Second
	membershipLimit = 30 * time.Second
)

func awaitResponseWithin(t *testing.T, limit time.Duration, h *clustertest.Host, path string, good func(status int, body string) bool) {
	t.Helper()
	began := time.Now()
	fixture.AwaitResponse(t, h, path, good)
	fixture.RequireWithin(t, limit, began, "the expected response to "+path)
}

func hasPeers(n int) func(int, string) bool {
	return func(_ int, body string) bool { return strings.Count(body, "127.0.0.1:") == n }
}

// guideCluster has the three servers and the client agent of the guide.
type guideCluster struct {
	*clustertest.Cluster
	t      *testing.T
	agent  *clustertest.Host
	agents []*clustertest.Host // including the servers
}

// TestConsulGuideYieldsSecuredCluster is the guide end to end: three servers and a client with certificates of openssl and a gossip key.
func TestConsulGuideYieldsSecuredCluster(t *testing.T) {
	t.Parallel()
	c := &guideCluster{Cluster: clustertest.New(t, clustertest.Consul, 3), t: t}
	guidePKI(t, c.Dir)
	c.GossipKey = strings.TrimSpace(c.Must("consul", "keygen"))
	c.agent = c.NewAgent("client")
	c.agents = append(slices.Clone(c.Members), c.agent)
	for i, h := range c.agents {
		h.Config = map[string]any{
			"bootstrap": i == 0, "bootstrap_expect": nil, "datacenter": "nyc2", "log_level": "INFO",
			"ca_file": c.Path("ca.cert"), "cert_file": c.Path("consul.cert"), "key_file": c.Path("consul.key"),
		}
		h.Launch()
	}
	c.Settle()
	for _, h := range c.agents {
		fixture.AwaitResponse(t, h, "/v1/status/peers", hasPeers(3))
		fixture.AwaitResponse(t, h, "/v1/status/leader", fixture.ResponseWith("127.0.0.1:"))
	}
	for _, h := range c.Members {
		h.AwaitLog(clustertest.ReadyLine)
	}

	const canary = "a-canary-that-nobody-else-writes"
	testkit.Check(t, fixture.PutKV(c.agent, "app/secret", canary))
	for _, h := range c.agents {
		awaitResponseWithin(t, syncLimit, h, "/v1/kv/app/secret?raw", fixture.ResponseWith(canary))
	}
	out := c.Must("consul", "members", "-http-addr", c.agent.Address(clustertest.ConsulHTTP))
	for i, kind := range []string{"server", "server", "server", "client"} {
		if !regexp.MustCompile(c.agents[i].Name+" .* alive +"+kind).MatchString(out) || strings.Count(out, "alive") != 4 {
			t.Errorf("want four live agents, with the %s %s; got:\n%s", kind, c.agents[i], out)
		}
	}
	c.discoversService()
	c.rejectsStrangers()
	c.survivesLossOfLeader()
	// Everything that is on a disk is sealed.
	testkit.Check(t, filepath.WalkDir(c.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || filepath.Dir(path) == c.Dir || d.Name() == "consul.json" {
			return err
		}
		data, err := os.ReadFile(path)
		if err == nil && (bytes.Contains(data, []byte(canary)) || bytes.Contains(data, []byte(c.GossipKey))) {
			t.Errorf("%s holds a value or the gossip key in the clear", path)
		}
		return err
	}))
	for i := range c.agents {
		began := time.Now()
		c.agents[i].Signal(syscall.SIGINT)
		select {
		case <-c.agents[i].Done():
			if c.agents[i].Wait() != nil {
				t.Errorf("%s exited with %v, want status 0:\n%s", c.agents[i], c.agents[i].Wait(), c.agents[i].Log.Tail())
			}
		case <-time.After(10 * time.Second):
			t.Errorf("%s has not ended %s after SIGINT:\n%s", c.agents[i], time.Since(began), c.agents[i].Log.Tail())
		}
	}
}

// discoversService registers a service with an HTTP and a TTL check, and finds it over HTTP and DNS.
func (c *guideCluster) discoversService() {
	t := c.t
	t.Helper()
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "well") }))
	t.Cleanup(web.Close)
	def := fmt.Sprintf(`{"Name": "web", "Tags": ["v1"], "Port": 8080, "Checks": [{"CheckID": "alive", "Name": "alive", "HTTP": %q, "Interval": "200ms"}, {"CheckID": "beat", "Name": "beat", "TTL": "60s"}]}`, web.URL)
	testkit.Check(t, c.agent.Call(clustertest.ConsulHTTP, "PUT /v1/agent/service/register", def, nil))
	for _, at := range c.agents {
		awaitResponseWithin(t, syncLimit, at, "/v1/health/service/web", fixture.ResponseWith(`"Service":"web"`, `"Status":"critical"`))
	}
	testkit.Check(t, c.agent.Call(clustertest.ConsulHTTP, "PUT /v1/agent/check/pass/beat", nil, nil))
	for _, at := range c.agents {
		awaitResponseWithin(t, syncLimit, at, "/v1/health/service/web?passing", fixture.ResponseWith(`"Service":"web"`))
		hosts, err := fixture.Resolver(at).LookupHost(t.Context(), "web.service.consul.")
		if err != nil || len(hosts) != 1 || hosts[0] != "127.0.0.1" {
			t.Errorf("DNS of %s: got %v (%v), want 127.0.0.1", at, hosts, err)
		}
		_, records, err := fixture.Resolver(at).LookupSRV(t.Context(), "web", "v1", "service.consul.")
		if err != nil || len(records) != 1 || records[0].Port != 8080 || records[0].Target != "client.node.nyc2.consul." {
			t.Errorf("SRV of %s: got %+v (%v), want port 8080 of the client", at, records, err)
		}
	}
}

// rejectsStrangers checks that RPC requires a certificate of the CA, and gossip the key.
func (c *guideCluster) rejectsStrangers() {
	t := c.t
	t.Helper()
	pair, err := tls.LoadX509KeyPair(c.Path("consul.cert"), c.Path("consul.key"))
	testkit.Check(t, err)
	foreign := testca.New(t, "other").Issue("stranger").TLS()
	rpc := func(certs ...tls.Certificate) error {
		conf := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"holdfast-agent/1"}}
		if len(certs) > 0 {
			conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certs[0], nil }
		}
		conn, err := tls.Dial("tcp", c.Members[0].Address(clustertest.Peer), conf)
		if err != nil {
			return err
		}
		defer conn.Close()
		testkit.Check(t, conn.SetDeadline(time.Now().Add(5*time.Second)))
		if _, err := conn.Write([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")); err != nil {
			return err
		}
		_, err = conn.Read(make([]byte, 1))
		return err
	}
	if err := rpc(pair); err != nil {
		t.Errorf("RPC with the guide's certificate: %v", err)
	}
	if err := rpc(); err == nil {
		t.Error("RPC without a certificate is answered")
	}
	if err := rpc(foreign); err == nil {
		t.Error("RPC with a certificate of another CA is answered")
	}
	plain, err := net.Dial("tcp", c.Members[0].Address(clustertest.Peer))
	testkit.Check(t, err)
	defer plain.Close()
	fmt.Fprint(plain, "POST /agent/1/servers HTTP/1.1\r\nHost: x\r\n\r\n")
	testkit.Check(t, plain.SetDeadline(time.Now().Add(5*time.Second)))
	if data, err := io.ReadAll(plain); err == nil && bytes.HasPrefix(data, []byte("HTTP/")) {
		t.Errorf("RPC in the clear is answered: %q", data)
	}
	// Gossip without the key, and with another one.
	for name, key := range map[string]any{"plain": nil, "other": base64.StdEncoding.EncodeToString(make([]byte, 32))} {
		stranger := c.NewAgent(name)
		stranger.Config["datacenter"], stranger.Config["encrypt"] = "nyc2", key
		stranger.Launch()
		stranger.AwaitLog("no agent could be joined")
		if body := fixture.AwaitResponse(t, c.Admin, "/v1/agent/members", fixture.ResponseWith()); strings.Contains(body, fmt.Sprintf("%q", name)) {
			t.Errorf("the agent %s has joined without the gossip key: %s", name, body)
		}
		stranger.Kill()
	}
}

// survivesLossOfLeader kills the leader, writes without it, and starts it again.
func (c *guideCluster) survivesLossOfLeader() {
	t := c.t
	t.Helper()
	victim, client := c.Leader(), c.agent
	victim.Kill()
	killed := time.Now()
	client.Eventually("writes resume", func() error { return fixture.PutKV(client, "app/after", "the kill") })
	fixture.RequireWithin(t, membershipLimit, killed, "resuming writes")
	awaitResponseWithin(t, membershipLimit, client, "/v1/health/node/"+victim.Name, fixture.ResponseWith(`"serfHealth"`, `"critical"`))
	victim.Launch()
	awaitResponseWithin(t, membershipLimit, victim, "/v1/kv/app/after?raw&stale", fixture.ResponseWith("the kill"))
	awaitResponseWithin(t, membershipLimit, client, "/v1/health/node/"+victim.Name, fixture.ResponseWith(`"serfHealth"`, `"passing"`))
	awaitResponseWithin(t, membershipLimit, victim, "/v1/health/service/web?passing", fixture.ResponseWith(`"Service":"web"`))
}

// TestConsulServerThatLeavesLosesItsVote: servers with bootstrap_expect found one cluster together; one that leaves gives its vote up.
func TestConsulServerThatLeavesLosesItsVote(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Consul, 3)
	testkit.Check(t, fixture.PutKV(c.Members[1], "x", "y"))
	c.Members[2].Must("consul", "leave")
	<-c.Members[2].Done()
	awaitResponseWithin(t, membershipLimit, c.Admin, "/v1/status/peers", hasPeers(2))
	awaitResponseWithin(t, membershipLimit, c.Admin, "/v1/catalog/nodes", func(status int, body string) bool { return status == http.StatusOK && !strings.Contains(body, `"m2"`) })
}

// TestConsulReloadAppliesOnlyValidConfiguration: SIGHUP takes services and the log's level anew; an error leaves the old ones in force.
func TestConsulReloadAppliesOnlyValidConfiguration(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Consul, 1)
	server, agent := c.Admin, c.NewAgent("client")
	agent.Start()
	server.Config["service"] = map[string]any{"name": "one", "port": 1}
	file := server.WriteConfig()
	hup := func(line string) {
		t.Helper()
		server.Signal(syscall.SIGHUP)
		server.AwaitLog(line)
	}
	hup("reloaded services")
	awaitResponseWithin(t, syncLimit, agent, "/v1/catalog/service/one", fixture.ResponseWith(`"ServiceName":"one"`))
	testkit.Check(t, os.WriteFile(file, []byte(`{"data_dri": 1}`), 0o600))
	hup("invalid config key data_dri")
	awaitResponseWithin(t, syncLimit, agent, "/v1/catalog/service/one", fixture.ResponseWith(`"ServiceName":"one"`))
	server.Config["service"] = map[string]any{"name": "two", "port": 2}
	server.WriteConfig()
	testkit.Check(t, server.Call(clustertest.ConsulHTTP, "PUT /v1/agent/reload", nil, nil))
	awaitResponseWithin(t, syncLimit, agent, "/v1/catalog/service/two", fixture.ResponseWith(`"ServiceName":"two"`))
	awaitResponseWithin(t, syncLimit, agent, "/v1/catalog/service/one", fixture.ResponseWith("[]"))
}
