package toolcmd

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/console/backend"
)

// sample stores the data of a fictional online shop in a demo cluster.
type sample struct {
	cluster      *backend.Cluster
	dir, userDir string
	recoveryCode string // of the backups
}

func (s *sample) store(ctx context.Context) error {
	if err := s.cluster.Etcd(ctx, sampleKeys); err != nil {
		return err
	}
	if err := s.runCommands(ctx); err != nil {
		return err
	}
	return sampleServices(ctx, s.cluster.Consul())
}

// runCommands creates CAs, certificates, subjects and backups with the commands that a user runs.
func (s *sample) runCommands(ctx context.Context) error {
	binary, err := os.Executable()
	if err != nil {
		return err
	}
	const createCode = "backup recovery create"
	for _, line := range []string{
		"ca create web --san dns:**.example.com --cert-ttl 90d",
		"ca create vpn --mode self-signed",
		"cert issue web --profile server --name shop.example.com --host shop.example.com --ttl 3d --out shop",
		"cert issue web --profile server --name api.example.com --host api.example.com --ttl 6d --out api",
		"cert issue web --profile server --name db.example.com --host db.example.com --out db",
		"cert issue vpn --profile client --name laptop-17 --ttl 20d --out laptop",
		"access add checkout --etcd-rw shop/ --consul-kv-ro config/ --service checkout --out checkout",
		"access add monitoring --role operator --out monitoring",
		createCode,
		"backup schedule backups",
	} {
		cmd := exec.CommandContext(ctx, binary, strings.Fields(line)...)
		// The user's own HOLDFAST_* variables would select another cluster.
		cmd.Dir, cmd.Env = s.dir, []string{"HOME=" + s.dir, "XDG_CONFIG_HOME=" + s.userDir}
		var notes strings.Builder
		cmd.Stderr = &notes
		out, err := cmd.Output()
		if err != nil {
			return fmt.Errorf("holdfast %s: %w\n%s", line, err, &notes)
		}
		if line == createCode {
			s.recoveryCode = strings.TrimSpace(string(out))
		}
	}
	return nil
}

// sampleKeys writes settings with a history, Kubernetes objects and a lock with a waiter.
func sampleKeys(ctx context.Context, c *clientv3.Client) error {
	const settings = "currency: EUR\ncheckout:\n  timeout: %s\n  retries: %d\n  providers: [card, invoice]\n"
	ops := []clientv3.Op{
		clientv3.OpPut("shop/settings.yaml", fmt.Sprintf(settings, "30s", 3)),
		clientv3.OpPut("shop/settings.yaml", fmt.Sprintf(settings, "10s", 5)),
		clientv3.OpPut("shop/features", `{"newCheckout":true,"recommendations":false,"rolloutPercent":25}`),
		clientv3.OpPut("shop/db/host", "db.example.com:5432"),
		clientv3.OpPut("shop/db/password", rand.Text()),
	}
	var objects []clientv3.Op
	for _, kind := range []struct {
		name        string
		count, size int
	}{{"Pod", 40, 1800}, {"Event", 60, 500}, {"ConfigMap", 6, 9000}, {"Secret", 3, 200}} {
		for i := range kind.count {
			name := fmt.Sprintf("%s-%d", []string{"web", "checkout", "search"}[i%3], i/3+1)
			value := fmt.Sprintf(`{"apiVersion":"v1","kind":%q,"metadata":{"name":%q,"namespace":"shop","annotations":{"sample":%q}}}`,
				kind.name, name, strings.Repeat("sample data ", kind.size/12))
			objects = append(objects, clientv3.OpPut("/registry/"+strings.ToLower(kind.name)+"s/shop/"+name, value))
		}
	}
	ops = append(ops, clientv3.OpTxn(nil, objects, nil))
	for _, holder := range []string{"checkout-1", "checkout-2"} {
		lease, err := c.Grant(ctx, int64(24*time.Hour/time.Second))
		if err != nil {
			return err
		}
		ops = append(ops, clientv3.OpPut(fmt.Sprintf("shop/locks/migration/%x", lease.ID), holder, clientv3.WithLease(lease.ID)))
	}
	for _, op := range ops {
		if _, err := c.Do(ctx, op); err != nil {
			return err
		}
	}
	return nil
}

// sampleServices registers services, of which one fails, and writes KV entries and a lock.
func sampleServices(ctx context.Context, c consulclient.Client) (err error) {
	put := func(path string, query url.Values, body, into any) {
		data, _ := json.Marshal(body) // the bodies are plain maps and strings
		if text, ok := body.(string); ok {
			data = []byte(text)
		}
		if err == nil {
			_, err = c.Call(ctx, http.MethodPut, "/v1/"+path, query, data, into)
		}
	}
	const passing = "HTTP GET /health: 200 OK"
	for _, i := range []struct {
		node, port                    int
		service, tags, status, output string
	}{
		{1, 8080, "web", "http v2", "passing", passing},
		{2, 8080, "web", "http v2", "passing", passing},
		{3, 8080, "web", "http canary", "passing", passing},
		{1, 8081, "checkout", "http", "passing", passing},
		{2, 8081, "checkout", "http", "critical", "HTTP GET /health: 503 Service Unavailable\nThe database connection pool is exhausted (50 of 50 in use)."},
		{3, 9200, "search", "http", "warning", "HTTP GET /health: 429 Too Many Requests\nThe index is 14 minutes behind."},
		{3, 5432, "postgres", "primary", "passing", "TCP connect 192.0.2.13:5432: Success"},
	} {
		put("catalog/register", nil, map[string]any{
			"Node": fmt.Sprintf("app-%d", i.node), "Address": fmt.Sprintf("192.0.2.1%d", i.node), "NodeMeta": map[string]string{"external-node": "true"},
			"Service": map[string]any{"Service": i.service, "Port": i.port, "Tags": strings.Fields(i.tags)},
			"Check":   map[string]any{"CheckID": "service:" + i.service, "Name": "Health of " + i.service, "ServiceID": i.service, "Status": i.status, "Output": i.output},
		}, nil)
	}
	put("kv/config/web/timeout", nil, "15s", nil)
	put("kv/config/checkout/pool", nil, `{"size":50,"idleTimeout":"5m"}`, nil)
	put("kv/config/checkout/api-token", nil, rand.Text(), nil)
	var session struct{ ID string }
	put("session/create", nil, map[string]any{"Name": "postgres leader", "Node": "app-3", "NodeChecks": []string{}, "ServiceChecks": []any{map[string]string{"ID": "service:postgres"}}}, &session)
	put("kv/service/postgres/leader", url.Values{"acquire": {session.ID}}, "app-3", nil)
	return err
}

// sampleTraffic sends up to 30 requests per second until ctx is done, so that the charts and the
// live view have something to show. It ignores errors, because the user may kill members.
func sampleTraffic(ctx context.Context, cluster *backend.Cluster) {
	for tick := 0; wait.For(ctx, time.Duration(60+25*math.Sin(float64(tick)/40))*time.Millisecond); tick++ {
		op := clientv3.OpGet("shop/features")
		if tick%5 == 0 {
			op = clientv3.OpPut("shop/orders", fmt.Sprint(tick/5))
		}
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		cluster.Etcd(ctx, func(ctx context.Context, c *clientv3.Client) error {
			_, err := c.Do(ctx, op)
			return err
		})
		cancel()
	}
}
