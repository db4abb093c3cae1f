package apiserver

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/go-logr/logr"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"
)

func b64(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// cluster is a control plane on this host: one store and one API server, with the flags that kubeadm gives them.
type cluster struct {
	t        *testing.T
	dir      string
	programs map[string]string
	pki      *pki
	client   int // ports
	peer     int
	api      int
}

func newCluster(t *testing.T, programs map[string]string) *cluster {
	t.Helper()
	dir := t.TempDir()
	c := &cluster{t: t, dir: dir, programs: programs, pki: newPKI(t, dir), client: freePort(t), peer: freePort(t), api: freePort(t)}
	c.pki.issue("server")
	c.pki.issue("peer")
	c.pki.issue("apiserver-etcd-client")
	c.pki.issue("apiserver")
	c.pki.issue("admin", "system:masters")
	check(t, os.WriteFile(c.pki.file("encryption.yaml"), []byte(`apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
  - resources: [secrets]
    providers:
      - secretbox: {keys: [{name: key1, secret: `+b64(strings.Repeat("k", 32))+`}]}
      - identity: {}
`), 0o600))
	return c
}

func (c *cluster) clientURL() string { return fmt.Sprintf("https://127.0.0.1:%d", c.client) }
func (c *cluster) peerURL() string   { return fmt.Sprintf("https://127.0.0.1:%d", c.peer) }

// storeFlags are etcd's, and those of Holdfast in its place.
func (c *cluster) storeFlags(data string) []string {
	f := c.pki.file
	return []string{
		"--name=infra0", "--data-dir=" + filepath.Join(c.dir, data), "--initial-cluster=infra0=" + c.peerURL(), "--initial-advertise-peer-urls=" + c.peerURL(),
		"--listen-peer-urls=" + c.peerURL(), "--listen-client-urls=" + c.clientURL(), "--advertise-client-urls=" + c.clientURL(),
		"--cert-file=" + f("server.crt"), "--key-file=" + f("server.key"), "--client-cert-auth=true", "--trusted-ca-file=" + f("ca.crt"),
		"--peer-cert-file=" + f("peer.crt"), "--peer-key-file=" + f("peer.key"), "--peer-client-cert-auth=true", "--peer-trusted-ca-file=" + f("ca.crt"),
		"--snapshot-count=10000", "--feature-gates=InitialCorruptCheck=true", "--watch-progress-notify-interval=5s",
	}
}

func (c *cluster) startEtcd(data string, more ...string) *process {
	c.t.Helper()
	p := launch(c.t, exec.Command(c.programs["etcd"], append(c.storeFlags(data), more...)...))
	p.says(c.t, "ready to serve client requests")
	return p
}

func (c *cluster) startHoldfast(data string, more ...string) *process {
	c.t.Helper()
	p := launch(c.t, exec.Command(c.programs["holdfast"], slices.Concat([]string{"etcd"}, c.storeFlags(data), more)...))
	p.says(c.t, "ready to serve client requests")
	return p
}

// contender is one of the two stores that are compared.
type contender struct {
	name  string
	start func(c *cluster, data string, more ...string) *process
}

var contenders = []contender{{"Holdfast", (*cluster).startHoldfast}, {"etcd", (*cluster).startEtcd}}

// startAPI starts the API server and waits until it says that it is ready.
func (c *cluster) startAPI(more ...string) *process {
	c.t.Helper()
	f := c.pki.file
	p := launch(c.t, exec.Command(c.programs["kube-apiserver"], append([]string{
		"--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", // it wants no loopback address
		"--secure-port=" + strconv.Itoa(c.api),
		"--tls-cert-file=" + f("apiserver.crt"), "--tls-private-key-file=" + f("apiserver.key"), "--client-ca-file=" + f("ca.crt"),
		"--etcd-servers=" + c.clientURL(), "--etcd-cafile=" + f("ca.crt"), "--etcd-certfile=" + f("apiserver-etcd-client.crt"), "--etcd-keyfile=" + f("apiserver-etcd-client.key"),
		"--encryption-provider-config=" + f("encryption.yaml"), "--authorization-mode=Node,RBAC", "--service-cluster-ip-range=10.96.0.0/12",
		"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file=" + f("apiserver.key"), "--service-account-signing-key-file=" + f("apiserver.key"),
	}, more...)...))
	client := &http.Client{Timeout: time.Second, Transport: &http.Transport{TLSClientConfig: c.tls("admin"), DisableKeepAlives: true}}
	p.await(c.t, "readyz", func() error {
		resp, err := client.Get(fmt.Sprintf("https://127.0.0.1:%d/readyz", c.api))
		if err != nil {
			return err
		}
		text, err := io.ReadAll(resp.Body)
		if resp.Body.Close(); resp.StatusCode != http.StatusOK {
			return fmt.Errorf("%s %s %w", resp.Status, text, err)
		}
		return nil
	})
	return p
}

func (c *cluster) tls(name string) *tls.Config {
	c.t.Helper()
	own, err := tls.LoadX509KeyPair(c.pki.file(name+".crt"), c.pki.file(name+".key"))
	check(c.t, err)
	pool := x509.NewCertPool()
	pool.AddCert(c.pki.cert)
	return &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: pool, MinVersion: tls.VersionTLS12}
}

func (c *cluster) config() *rest.Config {
	f := c.pki.file
	return &rest.Config{
		Host: fmt.Sprintf("https://127.0.0.1:%d", c.api), QPS: -1,
		TLSClientConfig: rest.TLSClientConfig{CAFile: f("ca.crt"), CertFile: f("admin.crt"), KeyFile: f("admin.key")},
	}
}

// credentials are what the store asks of its clients.
func (c *cluster) credentials() []string {
	f := c.pki.file
	return []string{"--cacert=" + f("ca.crt"), "--cert=" + f("apiserver-etcd-client.crt"), "--key=" + f("apiserver-etcd-client.key")}
}

func (c *cluster) importFlags(data string) []string {
	return []string{"--data-dir", filepath.Join(c.dir, data), "--name", "infra0", "--peer-urls", c.peerURL()}
}

// TestMove moves a kube-apiserver from etcd to Holdfast as docs/guides/migrating-from-etcd.md says, and back to etcd as docs/cluster/backup.md
// does, while clients work. OBJECTS is how many there are before it begins.
func TestMove(t *testing.T) {
	klog.SetLogger(logr.Discard()) // clients that find no API server say so
	objects := setting(t, "OBJECTS", 2000)
	c := newCluster(t, programs(t, t.TempDir()))
	etcd := c.startEtcd("infra0.etcd")
	api := c.startAPI()
	began := time.Now()
	work := startClients(t, c.config())
	api.await(t, "the objects are written", func() error {
		if n := work.count(); n < objects {
			return fmt.Errorf("%d of %d", n, objects)
		}
		return nil
	})
	t.Logf("%d objects written in %s", work.count(), time.Since(began).Round(time.Millisecond))
	work.compare(t, "with etcd")
	c.stored(t)

	// "While it runs", and back by a snapshot.
	steps := newStopwatch()
	copying := exec.Command(c.programs["holdfast"], slices.Concat([]string{"import", "etcd", "--from", c.clientURL()}, c.credentials(), c.importFlags("followed"))...)
	enter, err := copying.StdinPipe()
	check(t, err)
	cp := launch(t, copying)
	cp.says(t, "stop the writers, then press Enter")
	t.Logf("copied while clients worked: %s", steps.lap("it took"))
	steps = newStopwatch()
	api.end(t)
	steps.lap("the API server ends")
	_, err = io.WriteString(enter, "\n")
	check(t, err)
	<-cp.done
	if !copying.ProcessState.Success() {
		t.Fatalf("the import: %s", cp.out.tail())
	}
	steps.lap("the copy ends")
	etcd.stop(t)
	holdfast := c.startHoldfast("followed")
	steps.lap("Holdfast stands in etcd's place")
	api = c.startAPI()
	steps.lap("the API server is ready")
	work.goesOn(t, "from a running etcd to Holdfast", steps)
	c.stored(t)

	steps = newStopwatch()
	api.end(t)
	steps.lap("the API server ends")
	file := filepath.Join(c.dir, "etcd.db")
	run(t, c.programs["etcdctl"], slices.Concat([]string{"--endpoints", c.clientURL()}, c.credentials(), []string{"snapshot", "save", file})...)
	holdfast.stop(t)
	run(t, c.programs["etcdutl"], "snapshot", "restore", file, "--data-dir", filepath.Join(c.dir, "back"), "--name", "infra0",
		"--initial-cluster", "infra0="+c.peerURL(), "--initial-advertise-peer-urls", c.peerURL())
	steps.lap("the snapshot is restored")
	etcd = c.startEtcd("back")
	steps.lap("etcd stands in Holdfast's place")
	c.startAPI()
	steps.lap("the API server is ready")
	work.goesOn(t, "from Holdfast to etcd", steps)

	// "Out of a file": the API server goes on, and finds Holdfast where etcd was.
	steps = newStopwatch()
	etcd.stop(t)
	steps.lap("etcd ends")
	run(t, c.programs["holdfast"], slices.Concat([]string{"import", "etcd", filepath.Join(c.dir, "back")}, c.importFlags("imported"))...)
	steps.lap("its directory is imported")
	c.startHoldfast("imported")
	steps.lap("Holdfast stands in etcd's place")
	work.goesOn(t, "from a stopped etcd to Holdfast", steps)
	c.stored(t)
	t.Logf("the lease was taken %d times", work.elections.Load())
}

// goesOn waits until clients write again, says how long they could not, and compares.
func (c *clients) goesOn(t *testing.T, way string, steps *stopwatch) {
	t.Helper()
	before := c.acknowledged()
	within(t, "clients write again", func() error {
		if n := c.acknowledged() - before; n < 200 {
			return fmt.Errorf("%d writes", n)
		}
		return nil
	})
	t.Logf("%s: clients could not write for %s: %s", way, c.pause(steps.began.Add(-time.Second)).Round(10*time.Millisecond), steps)
	c.compare(t, way)
}

func (l *ledger) acknowledged() int { l.mu.Lock(); defer l.mu.Unlock(); return len(l.times) }

// stored looks into the store: Secrets are there as the API server has encrypted them, and events still have their leases.
func (c *cluster) stored(t *testing.T) {
	t.Helper()
	cl, err := clientv3.New(clientv3.Config{Endpoints: []string{c.clientURL()}, TLS: c.tls("apiserver-etcd-client"), DialTimeout: 10 * time.Second, Logger: zap.NewNop()})
	check(t, err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	got, err := cl.Get(ctx, "/registry/secrets/default/", clientv3.WithPrefix())
	check(t, err)
	for _, kv := range got.Kvs {
		if !strings.HasPrefix(string(kv.Value), "k8s:enc:secretbox:v1:key1:") {
			t.Errorf("%s is stored as %.30q", kv.Key, kv.Value)
		}
	}
	events, err := cl.Get(ctx, "/registry/events/default/", clientv3.WithPrefix())
	check(t, err)
	leases := map[int64]bool{}
	for _, kv := range events.Kvs {
		leases[kv.Lease] = true // 0, should one have been lost, has no time left
	}
	for id := range leases {
		info, err := cl.TimeToLive(ctx, clientv3.LeaseID(id))
		check(t, err)
		if info.TTL <= 0 || info.TTL > info.GrantedTTL {
			t.Errorf("the lease %x of events has %d s left of %d", id, info.TTL, info.GrantedTTL)
		}
	}
	if len(got.Kvs) == 0 || len(leases) == 0 {
		t.Errorf("the store has %d Secrets, and %d events with %d leases", len(got.Kvs), len(events.Kvs), len(leases))
	}
}

// stopwatch says how long each step took.
type stopwatch struct {
	began, last time.Time
	text        []string
}

func newStopwatch() *stopwatch { now := time.Now(); return &stopwatch{began: now, last: now} }

func (s *stopwatch) lap(what string) *stopwatch {
	now := time.Now()
	s.text = append(s.text, fmt.Sprintf("%s %s", what, now.Sub(s.last).Round(10*time.Millisecond)))
	s.last = now
	return s
}

func (s *stopwatch) String() string { return strings.Join(s.text, ", ") }
