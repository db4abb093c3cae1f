package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// consulTxnOps is the largest number of operations in a Consul transaction.
const consulTxnOps = 64

// prepareConsul is like prepareEtcd, with sessions instead of leases.
func prepareConsul(ctx context.Context, c *cluster, leader *clustertest.Host, w workload) *overloaded {
	web := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 100, DisableCompression: true}}
	c.t.Cleanup(web.CloseIdleConnections)
	f := fleet{Consul: true, Endpoint: leader.URL(clustertest.ConsulHTTP)}
	call := func(ctx context.Context, method, path string, body []byte) ([]byte, error) {
		return httpCall(ctx, web, method, f.Endpoint+path, body)
	}
	fill := func(prefix string, n, size int) {
		testkit.Check(c.t, inBatches(prefix, n, consulTxnOps, func(keys []string) error {
			var ops []object
			for _, key := range keys {
				ops = append(ops, object{"KV": object{"Verb": "set", "Key": key, "Value": randomBytes(size)}})
			}
			body, err := json.Marshal(ops)
			if err != nil {
				return err
			}
			return errorOf(call(ctx, http.MethodPut, "/v1/txn", body))
		}))
	}
	session := func(ttl string) string {
		var created struct{ ID string }
		leader.Eventually("a session is created", func() error { // the leader may not have registered its node
			return leader.Call(clustertest.ConsulHTTP, "PUT /v1/session/create", object{"TTL": ttl}, &created)
		})
		return created.ID
	}
	fill("quiet/", 10, 256)
	fill(fleetPrefix, w.keys, w.size)
	var entries []struct{ ModifyIndex int64 }
	testkit.Check(c.t, leader.Call(clustertest.ConsulHTTP, "GET /v1/kv/"+fleetPrefix+"?recurse", nil, &entries))
	for _, entry := range entries {
		f.Revision = max(f.Revision, entry.ModifyIndex)
	}
	fill("other/", w.total, w.size)
	fill(fleetPrefix, 1, w.size)
	_, err := c.drain(ctx)
	testkit.Check(c.t, err)
	holder := session("600s")
	var sessions [quietLeases]string
	for i := range sessions {
		sessions[i] = session("10s")
	}
	return &overloaded{
		fleet: f,
		put: func(ctx context.Context, _ int) error {
			return errorOf(call(ctx, http.MethodPut, "/v1/kv/quiet", make([]byte, 256)))
		},
		get: func(ctx context.Context, _ int) error { return errorOf(call(ctx, http.MethodGet, "/v1/kv/quiet", nil)) },
		list: func(ctx context.Context, _ int) error {
			return errorOf(call(ctx, http.MethodGet, "/v1/kv/quiet/?recurse", nil))
		},
		lock: func(ctx context.Context, n int) error {
			text, err := call(ctx, http.MethodPut, fmt.Sprintf("/v1/kv/lock/%d?acquire=%s", n, holder), nil)
			if acquired := false; err == nil && (json.Unmarshal(text, &acquired) != nil || !acquired) {
				err = fmt.Errorf("a free lock was not acquired: %s", text)
			}
			return err
		},
		renew: func(ctx context.Context, n int) error {
			return errorOf(call(ctx, http.MethodPut, "/v1/session/renew/"+sessions[n%quietLeases], nil))
		},
		term: func(ctx context.Context, h *clustertest.Host) (uint64, error) {
			var self struct {
				Stats struct {
					Raft struct {
						Term uint64 `json:"term,string"`
					}
				}
			}
			text, err := httpCall(ctx, web, http.MethodGet, h.URL(clustertest.ConsulHTTP)+"/v1/agent/self", nil)
			if err == nil {
				err = json.Unmarshal(text, &self)
			}
			return self.Stats.Raft.Term, err
		},
		healthURL: func(h *clustertest.Host) string { return h.URL(clustertest.ConsulHTTP) + "/v1/kv/quiet?consistent" },
	}
}

// consulClients returns the clients of a fleet, which read a tree over their own connections. They
// do not decode it, because that would take more CPU time than the server needs.
func (f fleet) consulClients() (clients []attempt, err error) {
	url := f.Endpoint + "/v1/kv/" + fleetPrefix + "?recurse"
	if f.Command != retryLists {
		url += fmt.Sprint("&index=", f.Revision)
	}
	for range f.Clients {
		web := &http.Client{Transport: &http.Transport{DisableCompression: true}}
		clients = append(clients, func(ctx context.Context) error {
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
			if err != nil {
				return err
			}
			resp, err := web.Do(req)
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			n, err := io.Copy(io.Discard, resp.Body)
			if err == nil && (resp.StatusCode != http.StatusOK || n < int64(f.Keys*f.Size)) {
				err = fmt.Errorf("a tree has status %d and %d bytes", resp.StatusCode, n)
			}
			return err
		})
	}
	return clients, nil
}
