package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// abandonRequest sends a request many times, each on its own connection, and leaves a little later
// each time.
func abandonRequest(t *testing.T, conf *tls.Config, method, url, body string) {
	var callers sync.WaitGroup
	for _, http2 := range []bool{false, true} {
		transport := &http.Transport{TLSClientConfig: conf.Clone(), ForceAttemptHTTP2: http2, DisableKeepAlives: true}
		callers.Go(func() {
			for patience := time.Millisecond; patience < 300*time.Millisecond; patience *= 2 {
				ctx, leave := context.WithTimeout(t.Context(), patience)
				status := readUntilDone(ctx, transport, method, url, body)
				leave()
				if status != 0 && status != http.StatusOK {
					t.Errorf("%s %s: got status %d, want a request that lasts", method, url, status)
					return
				}
			}
		})
	}
	callers.Wait()
}

// readUntilDone reads a response until ctx is done. It returns the status, or 0 if none has arrived.
func readUntilDone(ctx context.Context, transport *http.Transport, method, url, body string) int {
	r, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return http.StatusBadRequest
	}
	response, err := transport.RoundTrip(r)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response.StatusCode
}

// heldForCallers returns a member's gauges of what it holds for its callers.
func heldForCallers(h *clustertest.Host) (map[string]float64, error) {
	_, text, err := h.Request(clustertest.Client, "GET /metrics", "")
	if err != nil {
		return nil, err
	}

	held := map[string]float64{}
	for _, name := range []string{
		"go_goroutines", "etcd_debugging_mvcc_watcher_total", "etcd_server_proposals_pending",
		"holdfast_answers_bytes", "holdfast_answers_waiting", "holdfast_turns_running", "holdfast_turns_waiting",
	} {
		found := regexp.MustCompile(`(?m)^` + name + ` (\S+)$`).FindStringSubmatch(text)
		if found == nil {
			return nil, fmt.Errorf("the metrics lack %s", name)
		}
		if held[name], err = strconv.ParseFloat(found[1], 64); err != nil {
			return nil, err
		}
	}
	return held, nil
}

// TestAbandonedRequestsLeaveNothing covers what the package tests of the APIs cannot: requests that
// a follower or a client agent forwards, and the streams of the admin API.
func TestAbandonedRequestsLeaveNothing(t *testing.T) {
	t.Parallel()
	c := clustertest.Start(t, clustertest.Server, 3, clustertest.Listen(clustertest.Gossip, clustertest.ConsulHTTP))
	agent := c.NewAgent("web1")
	agent.Start()
	follower := c.Members[0]
	if follower == c.Leader() {
		follower = c.Members[1]
	}

	c.Put("large", strings.Repeat("x", 300_000))
	testkit.Check(t, follower.Call(clustertest.Client, "POST /v3/lease/grant", `{"ID":1,"TTL":3600}`, nil))
	key, err := age.GenerateHybridIdentity()
	testkit.Check(t, err)
	recipient := key.Recipient().String()

	before := map[*clustertest.Host]map[string]float64{}
	for _, m := range c.Members {
		before[m], err = heldForCallers(m)
		testkit.Check(t, err)
	}

	for _, r := range []struct {
		to            *clustertest.Host
		port          clustertest.Port
		request, body string
	}{
		{follower, clustertest.Client, "POST /v3/watch", `{"create_request":{"key":"bGFyZ2U=","start_revision":1}}`},
		{follower, clustertest.Client, "POST /v3/kv/range", `{"key":"AA==","range_end":"AA=="}`},
		{follower, clustertest.Client, "POST /v3/kv/put", `{"key":"aw=="}`},
		{follower, clustertest.Client, "POST /v3/lease/keepalive", `{"ID":1}`},
		{follower, clustertest.Client, "GET /holdfast/v1/audit?follow=true", ""},
		{follower, clustertest.Client, "GET /holdfast/v1/backup?recipient=" + recipient, ""},
		{follower, clustertest.Client, "GET /holdfast/v1/follow?standby=s&cluster=0&after=0&term=0&recipient=" + recipient, ""},
		{follower, clustertest.ConsulHTTP, "GET /v1/kv/app?recurse&index=1000000", ""},
		{follower, clustertest.ConsulHTTP, "GET /v1/kv/app?index=1000000", "{}"},
		{follower, clustertest.ConsulHTTP, "GET /v1/snapshot", ""},
		{agent, clustertest.ConsulHTTP, "GET /v1/health/service/web?index=1000000", ""},
		{agent, clustertest.ConsulHTTP, "GET /v1/catalog/services?index=1000000&stale", "{}"},
	} {
		conf, err := r.to.TLS()
		testkit.Check(t, err)
		method, path, _ := strings.Cut(r.request, " ")
		abandonRequest(t, conf, method, r.to.URL(r.port)+path, r.body)
	}

	for _, m := range c.Members {
		m.Eventually("the requests end with their callers", func() error {
			now, err := heldForCallers(m)
			if err != nil {
				return err
			}
			now["go_goroutines"] -= 6 // the agent may have connected to this member since
			for name, value := range now {
				if value > before[m][name] {
					return fmt.Errorf("%s has grown by %v", name, value-before[m][name])
				}
			}
			return nil
		})
	}
}
