package e2e

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// neighbor is an application with its own connections to one member. It never retries a request.
type neighbor struct {
	name   string
	etcd   etcdserverpb.KVClient
	consul *http.Client
	url    string       // of Consul's API
	rounds atomic.Int64 // finished calls of the function that it repeats
}

// addApplication creates a subject with a prefix in each keyspace, and returns its certificate.
func addApplication(t *testing.T, c *clustertest.Cluster, name string) *tls.Config {
	c.Must("access", "add", name, "--etcd-rw", "/"+name+"/", "--consul-kv-rw", name+"/", "--out", c.Path(name))
	conf, err := testca.LoadTLS(c.Path(name, "ca.pem"), c.Path(name, "cert.pem"), c.Path(name, "key.pem"))
	testkit.Check(t, err)
	return conf
}

func newNeighbor(t *testing.T, name string, conf *tls.Config, m *clustertest.Host) *neighbor {
	conn, err := grpc.NewClient(m.Address(clustertest.Client), grpc.WithTransportCredentials(credentials.NewTLS(conf)))
	testkit.Check(t, err)
	web := &http.Client{Transport: &http.Transport{TLSClientConfig: conf.Clone()}}
	t.Cleanup(func() { conn.Close(); web.CloseIdleConnections() })
	return &neighbor{name: name, etcd: etcdserverpb.NewKVClient(conn), consul: web, url: m.URL(clustertest.ConsulHTTP)}
}

// writeAndRead writes a new value to each keyspace, and reads it back.
func (n *neighbor) writeAndRead(ctx context.Context) error {
	key, value := []byte("/"+n.name+"/round"), fmt.Sprint(n.rounds.Load())
	if _, err := n.etcd.Put(ctx, &etcdserverpb.PutRequest{Key: key, Value: []byte(value)}); err != nil {
		return fmt.Errorf("put: %w", err)
	}
	got, err := n.etcd.Range(ctx, &etcdserverpb.RangeRequest{Key: key})
	if err != nil || len(got.Kvs) != 1 || string(got.Kvs[0].Value) != value {
		return fmt.Errorf("get returned %v (%v), want %q", got, err, value)
	}
	if err := n.callConsul(ctx, "PUT", value, "true"); err != nil {
		return err
	}
	return n.callConsul(ctx, "GET", "", value)
}

func (n *neighbor) callConsul(ctx context.Context, method, body, want string) error {
	req, err := http.NewRequestWithContext(ctx, method, n.url+"/v1/kv/"+n.name+"/round?raw", strings.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := n.consul.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil || strings.TrimSpace(string(got)) != want {
		return fmt.Errorf("%s in Consul KV returned %s %q (%v), want %q", method, resp.Status, got, err, want)
	}
	return nil
}

// workloads repeats the requests of several neighbors until one fails, or until stop is called.
type workloads struct {
	t       *testing.T
	stopped atomic.Bool
	running sync.WaitGroup
}

func (w *workloads) repeat(n *neighbor, round func(context.Context) error) {
	w.running.Go(func() {
		for ; !w.stopped.Load(); n.rounds.Add(1) {
			if err := round(w.t.Context()); err != nil {
				w.t.Errorf("%s: %v", n.name, err)
				w.stopped.Store(true)
			}
		}
	})
}

// await waits for a condition, and ends the test if a request has failed.
func (w *workloads) await(what string, condition func() bool) {
	w.t.Helper()
	testkit.Until(w.t, what, func() bool { return w.stopped.Load() || condition() })
	if w.stopped.Load() {
		w.t.FailNow()
	}
}

func (w *workloads) awaitProgress(neighbors []*neighbor) {
	w.t.Helper()
	for _, n := range neighbors {
		goal := n.rounds.Load() + 5
		w.await(n.name+" finishes five more rounds", func() bool { return n.rounds.Load() >= goal })
	}
}

func (w *workloads) stop() {
	w.stopped.Store(true)
	w.running.Wait()
}

func TestNeighborsLoseNoRequestWhileAQuotaHoldsAFlood(t *testing.T) {
	const (
		limit, connections = 32 << 20, 9
		floodKey           = "/batch/output"
		valueSize          = 256 << 10
		versionSize        = int64(valueSize + 2*len(floodKey) + 64) // see docs/reference/quotas.md
	)
	// Without the quota of its prefix, the flood would fill the store.
	config := filepath.Join(t.TempDir(), "holdfast.yaml")
	testkit.Check(t, os.WriteFile(config, fmt.Appendf(nil, "limits: {quota-bytes: %d}\n", 2*limit), 0o600))
	c := clustertest.Start(t, clustertest.Server, 3, clustertest.Listen(clustertest.ConsulHTTP), clustertest.Flags("--config", config))
	var neighbors []*neighbor
	for i, name := range []string{"shop", "billing"} {
		neighbors = append(neighbors, newNeighbor(t, name, addApplication(t, c, name), c.Members[i]))
	}
	batch := addApplication(t, c, "batch")
	c.Admin.Retry("quota", "set", "/batch/", fmt.Sprint(limit))
	for _, m := range c.Members {
		c.Must("quota", "list", "--endpoints", m.URL(clustertest.Client)) // it waits for the member's first scan
	}

	w := &workloads{t: t}
	defer w.stop()
	for _, n := range neighbors {
		w.repeat(n, n.writeAndRead)
	}
	w.awaitProgress(neighbors)
	var accepted, held atomic.Int64
	put := &etcdserverpb.PutRequest{Key: []byte(floodKey), Value: make([]byte, valueSize)}
	for i := range connections {
		n := newNeighbor(t, "batch", batch, c.Members[i%len(c.Members)])
		hold := sync.OnceFunc(func() { held.Add(1) })
		w.repeat(n, func(ctx context.Context) error {
			_, err := n.etcd.Put(ctx, put)
			if errors.Is(rpctypes.Error(err), rpctypes.ErrNoSpace) {
				hold()
				return nil
			}
			accepted.Add(versionSize)
			return err
		})
	}
	w.await("every connection of the flood is refused", func() bool { return held.Load() == connections })

	// The flood continues while the admin looks for its cause.
	if got := topCaller(t, c, "--sort", "written"); got.Name != "batch" {
		t.Errorf("top --sort written lists %+v first, want the subject batch", got)
	}
	var top struct{ Keyspaces []admintypes.PrefixReport }
	testkit.Check(t, json.Unmarshal([]byte(c.Must("top", "--by", "prefix", "-o", "json")), &top))
	w.awaitProgress(neighbors)
	w.stop()

	if len(top.Keyspaces) == 0 || len(top.Keyspaces[0].Children) == 0 || top.Keyspaces[0].Children[0].Prefix != "/batch/" {
		t.Errorf("top --by prefix lists %+v, want /batch/ first", top.Keyspaces)
	}
	for _, m := range c.Members {
		var status admintypes.Status
		if testkit.Check(t, m.Call(clustertest.Client, "GET /holdfast/v1/status", nil, &status)); len(status.Alarms) > 0 {
			t.Errorf("%s has the alarms %v, want none", m, status.Alarms)
		}
	}
	var list admintypes.QuotaList
	testkit.Check(t, c.Admin.Call(clustertest.Client, "GET /holdfast/v1/quotas", nil, &list))
	if len(list.Quotas) != 1 || list.Quotas[0].Used != accepted.Load() {
		t.Errorf("got the quotas %+v, want one that uses the %d bytes of the accepted writes", list.Quotas, accepted.Load())
	}

	// Only the writes in flight may exceed the limit, and each connection has at most one.
	excess := accepted.Load() - limit
	t.Logf("the prefix exceeds its limit of %d bytes by %d bytes, or %.1f writes", limit, excess, float64(excess)/float64(versionSize))
	if excess <= -versionSize || excess > connections*versionSize {
		t.Errorf("the excess is %d bytes, want a full quota and an excess of at most %d", excess, connections*versionSize)
	}
}
