package faults

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestAllAPIsSurviveKillsAndLeakNoSecret uses all interfaces of one cluster at the same time. In each
// round, it kills a member once for every interface. Then it checks that no acknowledged write is lost
// or doubled, that the members are equal in every keyspace, that deletions and compactions by etcd's
// clients affect only etcd's keyspace, and that a member that was away catches up. Finally, no data
// may be readable on a disk, in a log, in a support bundle or in a packet.
//
// The laboratory checks puts and contended locks under more faults, so they have no load here.
func TestAllAPIsSurviveKillsAndLeakNoSecret(t *testing.T) {
	rounds := sample.Pick(1, 5)
	h := startAllAPIs(t)
	h.run()
	for round := range rounds {
		for i, l := range h.loads {
			h.killDuring(l, (round+i)%2 == 0)
		}
		h.killDuringReencryption(round)
		h.killOthers()
		h.killAll()
		for _, l := range h.loads {
			h.progress(l, 3, "after all were killed at once")
		}
	}
	h.collectBundle()
	h.rest()
	h.verify("after the kills")
	h.away()
	h.killAll()
	h.verify("after all were killed at once")
	h.rights()
	for _, m := range h.Members {
		givesNoCore(t, m.Process)
	}
	givesNoCore(t, h.agent)
	givesNoCore(t, h.plugin)
	h.wire.control(h.Members[0].Port(clustertest.Client), h.controlText())
	h.end()
	h.canary()
	for _, l := range h.loads {
		t.Logf("%-14s %6d acknowledged, %4d with unknown outcome; last error: %v", l.name, l.acked.Load(), l.failed.Load(), l.lastError())
	}
	t.Logf("%d kills of members in %d rounds", h.kills, rounds)
}

// allAPIs is a cluster of `holdfast server` with everything that it can serve, an agent and a KMS plugin.
type allAPIs struct {
	*fixture.TestCluster
	given      string            // what users write and keep: configurations, identities, certificates
	mark       string            // in everything that is written
	app        *clustertest.Host // runs the agent and the plugin
	agentArgs  []string
	pluginArgs []string
	agent      *testkit.Process
	plugin     *testkit.Process
	all        []*testkit.Process // that ever ran, for their logs
	tls        *tls.Config
	web        []*http.Client // one for each member
	local      *http.Client   // to the agent, in the clear on loopback
	loads      []*task
	stop       context.CancelFunc
	untend     func()
	running    sync.WaitGroup
	rng        *rand.Rand
	kills      int
	down       int // the member that was killed; -1: none

	store     *storeLoads
	discovery *discoveryLoads
	authority *authorityLoads
	wire      *wire             // what passes between clients, members and the agent
	secrets   map[string][]byte // what must be nowhere, by name
	bundle    map[string][]byte // the files of a support bundle that was collected under load
	keys      []string          // of the encryption configuration, oldest first
}

const (
	clusterSize                  = 3
	cfsslPort   clustertest.Port = "cfssl"
)

func startAllAPIs(t *testing.T) *allAPIs {
	t.Helper()
	h := &allAPIs{
		TestCluster: fixture.WithClients(t, clustertest.New(t, clustertest.Server, clusterSize, clustertest.Listen(clustertest.ConsulHTTP, clustertest.DNS, clustertest.Gossip))), given: testkit.TempDir(t), down: -1,
		mark: "canary" + fixture.RandomText(7), rng: fixture.Random(t), secrets: map[string][]byte{},
		local: &http.Client{Timeout: 10 * time.Second},
	}
	testkit.Check(t, os.Mkdir(h.Path("tmp"), 0o700))
	h.app = h.NewHost("web1")
	h.app.Env = []string{"TMPDIR=" + h.Path("tmp")}
	captured := []int{h.app.Port(clustertest.Gossip)} // DNS and the agent's HTTP API are plaintext
	for _, p := range []clustertest.Port{clustertest.Client, clustertest.Public, clustertest.Peer, clustertest.ConsulHTTP, clustertest.Gossip, cfsslPort} {
		captured = append(captured, h.Ports(p)...)
	}
	h.wire = listenOnWire(t, captured...)
	h.newKey()
	conf := filepath.Join(h.given, "server.yaml")
	settings := "raft: {snapshot-count: 1000, snapshot-catchup-entries: 300}\naudit: {prefixes: [audited/" + h.mark + "/]}\n"
	testkit.Check(t, os.WriteFile(conf, []byte(settings), 0o600))
	for i, m := range h.Members {
		m.Env = h.app.Env
		m.Flags = append(m.Flags, "--config", conf, "--log-level", "debug", "--listen-cfssl", "swarm="+m.URL(cfsslPort), "--encryption-provider-config", h.encryption(i))
	}
	h.Start()
	for i, m := range h.Members {
		if h.all = append(h.all, m.Process); i > 0 {
			h.secrets[fmt.Sprintf("join token %d", i)] = []byte(m.Flags[slices.Index(m.Flags, "--join")+1])
		}
	}
	h.tls, _ = h.issueAside("admin", "boss")
	for range clusterSize {
		h.web = append(h.web, &http.Client{Transport: &http.Transport{TLSClientConfig: h.tls.Clone()}, Timeout: 10 * time.Second})
	}
	h.startAgent()
	h.startPlugin()
	// The slow setup comes first, because the others create a lease and a session that nothing renews yet.
	h.authority, h.store, h.discovery = newAuthorityLoads(h), newStoreLoads(h), newDiscoveryLoads(h)
	h.loads = append(append(h.store.loads(), h.discovery.loads()...), h.authority.loads()...)
	ctx, cancel := context.WithCancel(context.Background())
	var tended sync.WaitGroup // what is renewed, also while the loads rest
	tended.Go(func() { h.store.keepAlive(ctx) })
	tended.Go(func() { h.discovery.renew(ctx) })
	h.untend = func() { cancel(); tended.Wait() }
	t.Cleanup(func() {
		h.untend()
		if h.stop != nil {
			h.rest()
		}
		for _, c := range append(h.web, h.local) {
			c.CloseIdleConnections()
		}
	})
	return h
}

// encryption is the file of member i's encryption configuration.
func (h *allAPIs) encryption(i int) string {
	return filepath.Join(h.given, fmt.Sprintf("encryption%d.yaml", i))
}

// newKey puts a new key first into every member's encryption configuration; it is in force once one of them starts.
func (h *allAPIs) newKey() {
	h.T.Helper()
	key := make([]byte, 32)
	for i := range key {
		key[i] = byte(rand.Uint32())
	}
	text := base64.StdEncoding.EncodeToString(key)
	h.keys = append(h.keys, text)
	h.secrets[fmt.Sprintf("encryption key %d", len(h.keys))], h.secrets[fmt.Sprintf("encryption key %d, base64", len(h.keys))] = key, []byte(text)
	var b strings.Builder
	b.WriteString("apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n- resources: [secrets]\n  providers:\n  - aesgcm:\n      keys:\n")
	for i := len(h.keys); i > 0; i-- {
		fmt.Fprintf(&b, "      - {name: key%d, secret: %s}\n", i, h.keys[i-1])
	}
	b.WriteString("  - identity: {}\n")
	for i := range clusterSize {
		testkit.Check(h.T, os.WriteFile(h.encryption(i), []byte(b.String()), 0o600))
	}
}

// spawn starts a command, and keeps its log for the search for secrets.
func (h *allAPIs) spawn(host *clustertest.Host, args ...string) *testkit.Process {
	h.T.Helper()
	p := host.Spawn(args...)
	h.all = append(h.all, p)
	return p
}

func (h *allAPIs) start(i int) {
	h.T.Helper()
	h.Members[i].Launch()
	h.all = append(h.all, h.Members[i].Process)
	h.down = -1
}

// issueAside makes a certificate whose files are among what users keep.
func (h *allAPIs) issueAside(authority, name string, more ...string) (*tls.Config, string) {
	h.T.Helper()
	dir := filepath.Join(h.given, authority+"-"+name)
	h.Must(append([]string{"cert", "issue", authority, "--name", name, "--out", dir}, more...)...)
	conf := fixture.LoadIdentity(h.T, dir)
	h.noteKey(authority+" "+name, conf.Certificates[0].PrivateKey)
	return conf, dir
}

// startAgent starts an agent without state, with a certificate of the cluster.
func (h *allAPIs) startAgent() {
	t := h.T
	t.Helper()
	_, dir := h.issueAside("agent", "web1", "--profile", "agent")
	issuer := filepath.Join(h.given, "members.pem")
	testkit.Check(t, os.WriteFile(issuer, []byte(h.Must("ca", "show", "member", "--output", "pem")), 0o600))
	key := strings.TrimSpace(h.Must("consul", "keygen", "-cluster"))
	raw, err := base64.StdEncoding.DecodeString(key)
	testkit.Check(t, err)
	h.secrets["gossip key"], h.secrets["gossip key, base64"] = raw, []byte(key)
	var join []string
	for _, p := range h.Ports(clustertest.Gossip) {
		join = append(join, fmt.Sprintf("127.0.0.1:%d", p))
	}
	data, err := json.Marshal(map[string]any{
		"node_name": "web1", "bind_addr": "127.0.0.1", "data_dir": h.Path("web1.data"), "encrypt": key, "retry_join": join, "retry_interval": "1s", "log_level": "DEBUG",
		"ports": map[string]any{"http": h.app.Port(clustertest.ConsulHTTP), "dns": h.app.Port(clustertest.DNS), "serf_lan": h.app.Port(clustertest.Gossip)},
		"tls":   map[string]any{"internal_rpc": map[string]any{"ca_file": issuer, "cert_file": filepath.Join(dir, "cert.pem"), "key_file": filepath.Join(dir, "key.pem"), "verify_outgoing": true}},
	})
	testkit.Check(t, err)
	file := filepath.Join(h.given, "web1.json")
	testkit.Check(t, os.WriteFile(file, data, 0o600))
	h.agentArgs = []string{"consul", "agent", "-config-file", file}
	h.agent = h.spawn(h.app, h.agentArgs...)
}

func (h *allAPIs) startPlugin() {
	h.T.Helper()
	h.Must("kms", "enroll", "control-plane", "--out", filepath.Join(h.given, "kms"))
	h.pluginArgs = []string{"kms", "--listen", "unix://" + filepath.Join(h.given, "kms.sock"), "--identity", filepath.Join(h.given, "kms"), "--endpoints", strings.Join(h.Endpoints(), ",")}
	h.plugin = h.spawn(h.app, h.pluginArgs...)
}

// statusError is an answer that is not 200.
type statusError struct {
	status int
	body   string
}

func (e *statusError) Error() string { return fmt.Sprintf("%d %s", e.status, e.body) }

// ask sends one request; into takes the JSON of a good answer, or a *[]byte the answer as it is.
func ask(ctx context.Context, c *http.Client, method, url string, body, into any) (http.Header, error) {
	var payload io.Reader
	switch b := body.(type) {
	case nil:
	case string:
		payload = strings.NewReader(b)
	default:
		data, err := json.Marshal(b)
		if err != nil {
			return nil, err
		}
		payload = bytes.NewReader(data)
	}
	r, err := http.NewRequestWithContext(ctx, method, url, payload)
	if err != nil {
		return nil, err
	}
	a, err := c.Do(r)
	if err != nil {
		return nil, err
	}
	defer a.Body.Close()
	data, err := io.ReadAll(a.Body)
	if err != nil {
		return nil, err
	}
	if a.StatusCode != http.StatusOK {
		return nil, &statusError{a.StatusCode, strings.TrimSpace(string(data))}
	}
	switch into := into.(type) {
	case nil:
		return a.Header, nil
	case *[]byte:
		*into = data
		return a.Header, nil
	}
	return a.Header, json.Unmarshal(data, into)
}

// onConsul asks member i over Consul's HTTP API.
func (h *allAPIs) onConsul(ctx context.Context, i int, method, path string, body, into any) (http.Header, error) {
	return ask(ctx, h.web[i], method, h.Members[i].URL(clustertest.ConsulHTTP)+path, body, into)
}

// onAdmin asks member i's administration.
func (h *allAPIs) onAdmin(ctx context.Context, i int, method, path string, body, into any) error {
	_, err := ask(ctx, h.web[i], method, h.Members[i].URL(clustertest.Client)+"/holdfast/v1/"+path, body, into)
	return err
}

// task is what one path is given to do, again and again.
type task struct {
	name   string
	pause  time.Duration
	step   func(ctx context.Context, n int) error           // nil: it was acknowledged
	verify func(t testing.TB, ctx context.Context, who int) // holds what was acknowledged against what member who has
	next   int
	acked  atomic.Int64
	failed atomic.Int64
	last   atomic.Pointer[error]
}

func (l *task) lastError() error {
	if p := l.last.Load(); p != nil {
		return *p
	}
	return nil
}

func (l *task) run(ctx context.Context) {
	for ctx.Err() == nil {
		call, done := context.WithTimeout(context.Background(), 15*time.Second)
		err := l.step(call, l.next)
		done()
		l.next++
		if err == nil {
			l.acked.Add(1)
			fixture.Wait(ctx, l.pause)
			continue
		}
		l.failed.Add(1)
		l.last.Store(&err)
		fixture.Wait(ctx, max(l.pause, 20*time.Millisecond))
	}
}

// run starts every load.
func (h *allAPIs) run() {
	ctx, cancel := context.WithCancel(context.Background())
	h.stop = cancel
	for _, l := range h.loads {
		h.running.Go(func() { l.run(ctx) })
	}
	h.running.Go(func() { h.store.follow(ctx) })
	h.running.Go(func() { h.discovery.follow(ctx) })
}

// rest ends the loads after what they are doing.
func (h *allAPIs) rest() {
	h.stop()
	h.stop = nil
	h.running.Wait()
}

// progress waits until a load has got n more acknowledgements.
func (h *allAPIs) progress(l *task, n int64, when string) {
	h.T.Helper()
	target := l.acked.Load() + n
	testkit.Eventually(h.T, l.name+" makes progress "+when, func() error {
		h.alive()
		if got := l.acked.Load(); got < target {
			return fmt.Errorf("got %d acknowledgements, want %d; last error: %v", got, target, l.lastError())
		}
		return nil
	})
}

// alive fails the test when a member exited unexpectedly.
func (h *allAPIs) alive() {
	h.T.Helper()
	for i, m := range h.Members {
		if i == h.down {
			continue
		}
		select {
		case <-m.Done():
			h.T.Fatalf("member %d exited unexpectedly: %v\n%s", i, m.Wait(), m.Log.Tail())
		default:
		}
	}
}
