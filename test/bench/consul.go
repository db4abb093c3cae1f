package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

const (
	consulVersion = "1.7.3"
	instances     = 3   // of the service that DNS queries resolve
	kvEntries     = 100 // that the clients read
)

// findConsul returns the path of a Consul binary of consulVersion, or "" if there is none.
func findConsul(ctx context.Context) string {
	name := cmp.Or(os.Getenv("CONSUL_BIN"), "consul")
	out, err := exec.CommandContext(ctx, name, "version").Output()
	// Holdfast can be installed under the name "consul", and must not be compared with itself.
	if err != nil || !strings.HasPrefix(string(out), "Consul v"+consulVersion+"\n") || strings.Contains(strings.ToLower(string(out)), "holdfast") {
		return ""
	}
	return name
}

// startAgent starts Consul or Holdfast as a single Consul server, from the same configuration file.
func (c *cluster) startAgent() {
	h := c.Members[0]
	h.Name = "bench"
	h.Config = map[string]any{"bootstrap": true, "bootstrap_expect": nil, "autopilot": nil, "performance": map[string]int{"raft_multiplier": 1}}
	h.Launch()
	h.Eventually("the leader has registered its own node", func() error {
		var nodes []struct{}
		err := h.Call(clustertest.ConsulHTTP, "GET /v1/catalog/nodes", nil, &nodes)
		if err == nil && len(nodes) == 0 {
			err = errors.New("the catalog is empty")
		}
		return err
	})
}

// httpCall sends a request, and returns the body of a successful response.
func httpCall(ctx context.Context, client *http.Client, method, url string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s", method, url, resp.Status)
	}
	return text, err
}

// measureAgent measures DNS queries or KV reads. Every response is checked.
func measureAgent(ctx context.Context, c *cluster, w workload) (sample, error) {
	web := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: w.clients}}
	defer web.CloseIdleConnections()
	var clients []func(n int) error
	if w.command == kvGet {
		get, err := prepareKV(ctx, web, c.Members[0].URL(clustertest.ConsulHTTP), w.size)
		if err != nil {
			return sample{}, err
		}
		clients = slices.Repeat([]func(int) error{get}, w.clients)
	} else {
		for i := range instances {
			entry := fmt.Appendf(nil, `{"Node":"web%d","Address":"127.0.1.%d","Service":{"Service":"web","Port":80}}`, i, i+1)
			if _, err := httpCall(ctx, web, http.MethodPut, c.Members[0].URL(clustertest.ConsulHTTP)+"/v1/catalog/register", entry); err != nil {
				return sample{}, err
			}
		}
		for range w.clients {
			conn, err := net.Dial("udp", c.Members[0].Address(clustertest.DNS))
			if err != nil {
				return sample{}, err
			}
			defer conn.Close()
			clients = append(clients, resolver(conn))
		}
	}
	if _, err := closedLoop(ctx, clients, w.warmup); err != nil {
		return sample{}, err
	}
	begin := time.Now()
	var latencies []time.Duration
	used, err := c.cpuDuring(func() (err error) {
		latencies, err = closedLoop(ctx, clients, w.length)
		return err
	})
	if err != nil {
		return sample{}, err
	}
	n := float64(len(latencies))
	quantile := func(q float64) float64 { return latencies[int(math.Ceil(q*n))-1].Seconds() * 1e3 }
	s := sample{CPU: used.Seconds() * 1e6 / n, PerSecond: n / time.Since(begin).Seconds(), P50: quantile(0.5), P99: quantile(0.99), P999: quantile(0.999)}
	s.MiB, err = c.memory("VmHWM")
	return s, err
}

// prepareKV writes the entries, and returns a function that reads one of them.
func prepareKV(ctx context.Context, web *http.Client, endpoint string, size int) (func(n int) error, error) {
	value := bytes.Repeat([]byte("v"), size)
	url := func(n int) string { return fmt.Sprintf("%s/v1/kv/bench/%d", endpoint, n%kvEntries) }
	for n := range kvEntries {
		if _, err := httpCall(ctx, web, http.MethodPut, url(n), value); err != nil {
			return nil, err
		}
	}
	encoded, err := json.Marshal(value)
	return func(n int) error {
		text, err := httpCall(ctx, web, http.MethodGet, url(n), nil)
		if err == nil && !bytes.Contains(text, encoded) {
			err = errors.New("a KV response does not contain the written value")
		}
		return err
	}, err
}

// resolver returns a function that resolves the service over conn.
func resolver(conn net.Conn) func(n int) error {
	query := dnsmessage.Message{Questions: []dnsmessage.Question{{Name: dnsmessage.MustNewName("web.service.consul."), Type: dnsmessage.TypeA, Class: dnsmessage.ClassINET}}}
	buf := make([]byte, 1500)
	return func(int) error {
		query.ID++
		packet, err := query.AppendPack(buf[:0])
		if err := errors.Join(err, conn.SetDeadline(time.Now().Add(10*time.Second))); err != nil {
			return err
		}
		if _, err := conn.Write(packet); err != nil {
			return err
		}
		n, err := conn.Read(buf)
		if err != nil {
			return err
		}
		var answer dnsmessage.Message
		if err := answer.Unpack(buf[:n]); err != nil {
			return err
		}
		if answer.ID != query.ID || len(answer.Answers) != instances {
			return fmt.Errorf("unexpected DNS response: %v with %d records", answer.RCode, len(answer.Answers))
		}
		return nil
	}
}

// closedLoop calls each client repeatedly for length, and at least once. It returns the sorted
// latencies. A client stops at its first error.
func closedLoop(ctx context.Context, clients []func(n int) error, length time.Duration) ([]time.Duration, error) {
	latencies, errs := make([][]time.Duration, len(clients)), make([]error, len(clients))
	end := time.Now().Add(length)
	var wg sync.WaitGroup
	for i, send := range clients {
		wg.Go(func() {
			for n := i; ; n++ {
				begin := time.Now()
				errs[i] = cmp.Or(send(n), ctx.Err())
				latencies[i] = append(latencies[i], time.Since(begin))
				if errs[i] != nil || time.Now().After(end) {
					return
				}
			}
		})
	}
	wg.Wait()
	all := slices.Concat(latencies...)
	slices.Sort(all)
	return all, cmp.Or(errs...)
}
