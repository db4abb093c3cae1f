package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
)

const (
	consulVersion = "1.7.3"
	instances     = 3   // of the service that DNS queries resolve
	kvEntries     = 100 // that the clients read
)

func consulProgram() string { return cmp.Or(os.Getenv("CONSUL_BIN"), "consul") }

// haveConsul reports whether Consul is installed in consulVersion.
func haveConsul(ctx context.Context) bool {
	out := output(ctx, consulProgram(), "version")
	// Holdfast can be installed under the name "consul", and must not be compared with itself.
	return strings.HasPrefix(out, "Consul v"+consulVersion+"\n") && !strings.Contains(strings.ToLower(out), "holdfast")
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
	if err == nil && resp.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s: %s", method, url, resp.Status)
	}
	return text, err
}

// measureAgent measures DNS queries or KV reads. Every response is checked.
func (b *bench) measureAgent(ctx context.Context, c *cluster, w workload) (sample, error) {
	web := &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: w.clients}}
	defer web.CloseIdleConnections()
	var clients []func(n int) error
	if w.name == kvGet {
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
	return c.measureLoop(ctx, w, clients)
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
		answer, err := exchange(conn, &query, buf)
		if err == nil && len(answer.Answers) != instances {
			err = fmt.Errorf("unexpected DNS response: %v with %d records", answer.RCode, len(answer.Answers))
		}
		return err
	}
}

// exchange sends a query with its next ID, and returns the response.
func exchange(conn net.Conn, query *dnsmessage.Message, buf []byte) (answer dnsmessage.Message, err error) {
	query.ID++
	packet, err := query.AppendPack(buf[:0])
	if err := errors.Join(err, conn.SetDeadline(time.Now().Add(10*time.Second))); err != nil {
		return answer, err
	}
	if _, err := conn.Write(packet); err != nil {
		return answer, err
	}
	n, err := conn.Read(buf)
	if err != nil {
		return answer, err
	}
	if err = answer.Unpack(buf[:n]); err == nil && answer.ID != query.ID {
		err = errors.New("a DNS response belongs to another query")
	}
	return answer, err
}
