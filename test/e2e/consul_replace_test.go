package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"
)

// TestConsulServersReplaced replaces each of three servers three times, with the default Autopilot
// configuration and without any command, while a client agent writes.
func TestConsulServersReplaced(t *testing.T) {
	if testing.Short() {
		t.Skip("takes minutes: make test-consul-servers")
	}
	t.Parallel()
	steps := []struct {
		newFirst, leaves, leads, sameName, sameAddress bool
	}{
		{leads: true}, {}, {newFirst: true},
		{newFirst: true, leaves: true, leads: true}, {sameName: true}, {sameAddress: true, leads: true},
		{sameName: true, sameAddress: true}, {leaves: true}, {newFirst: true, leads: true},
	}
	const client = 3
	n := 4 + len(steps)
	c := &consulCluster{t: t, dir: t.TempDir(), http: freePorts(t, n), dns: freePorts(t, n), serf: freePorts(t, n), rpc: freePorts(t, n), agents: make([]*process, n)}
	guidePKI(t, c.dir)
	start := func(i int, name string) {
		conf := map[string]any{"node_name": name, "encrypt": nil, "autopilot": nil, "retry_join": []string{fmt.Sprint("127.0.0.1:", c.serf[client])}}
		if i != client {
			conf["server"], conf["bootstrap_expect"], conf["leave_on_terminate"] = true, 3, true
		}
		c.write(i, conf)
		c.agents[i] = c.spawn(i)
	}
	for _, i := range []int{client, 0, 1, 2} {
		start(i, fmt.Sprint("n", i+1))
	}
	servers := []int{0, 1, 2} // the oldest first
	c.awaitPeers(client, servers...)
	acknowledged := c.keepWriting(client)

	for k, step := range steps {
		began := time.Now()
		old, fresh := servers[0], 4+k
		leader, peers := c.awaitPeers(client, servers...)
		if want := map[bool]int{true: old, false: servers[1]}[step.leads]; leader != want { // only to cover both roles
			c.cli(client, "operator raft transfer-leader -id "+peers[want].ID, true, "Success")
		}
		name := fmt.Sprint("n", fresh+1)
		if step.sameName {
			name = peers[old].Node
		}
		if step.sameAddress {
			c.serf[fresh], c.rpc[fresh] = c.serf[old], c.rpc[old]
		}
		if servers = append(servers, fresh); step.newFirst {
			start(fresh, name)
			c.awaitPeers(client, servers...)
		}
		if step.leaves {
			check(t, c.agents[old].stop())
		} else {
			c.agents[old].kill()
		}
		if !step.newFirst {
			start(fresh, name)
		}
		if !c.agents[fresh].log.wait("promoted to a voting member", 3*time.Minute) {
			t.Fatalf("step %d %+v: the new server has no vote:\n%s", k+1, step, tail(c.agents[fresh].log.String()))
		}
		servers = servers[1:]
		c.awaitPeers(client, servers...)
		before := len(acknowledged(false))
		until(t, "writes continue", func() error {
			if len(acknowledged(false)) == before {
				return fmt.Errorf("no write was acknowledged after step %d", k+1)
			}
			return nil
		})
		t.Logf("step %d %+v: %s, %d writes so far", k+1, step, time.Since(began).Round(time.Second), before)
	}

	keys := acknowledged(true)
	for _, i := range servers {
		var pairs []struct {
			Key   string
			Value []byte
		}
		body := c.await(time.Minute, "all keys", i, "/v1/kv/?recurse&consistent", func(status int, _ string) bool { return status == http.StatusOK })
		check(t, json.Unmarshal([]byte(body), &pairs))
		stored := map[string]string{}
		for _, p := range pairs {
			stored[p.Key] = string(p.Value)
		}
		for _, key := range keys {
			if stored[key] != key {
				t.Fatalf("n%d has %q for the acknowledged key %s", i+1, stored[key], key)
			}
		}
	}
	t.Logf("all %d acknowledged writes are on all three servers", len(keys))
}

// keepWriting writes new keys through agent i. The result returns the acknowledged keys, and with
// stop it ends the writes first.
func (c *consulCluster) keepWriting(i int) func(stop bool) []string {
	var (
		mu      sync.Mutex
		keys    []string
		writing sync.WaitGroup
	)
	ctx, cancel := context.WithCancel(c.t.Context())
	c.t.Cleanup(writing.Wait)
	writing.Go(func() {
		for k := 0; ctx.Err() == nil; k++ {
			key := fmt.Sprint("key", k)
			if _, body := c.ask(i, http.MethodPut, "/v1/kv/"+key, key); body == "true" {
				mu.Lock()
				keys = append(keys, key)
				mu.Unlock()
			}
			wait(ctx, 20*time.Millisecond)
		}
	})
	return func(stop bool) []string {
		if stop {
			cancel()
			writing.Wait()
		}
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(keys)
	}
}
