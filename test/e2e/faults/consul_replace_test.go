package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestConsulServersAreReplacedWithoutLosingWrites replaces each of three servers, three times at full size, with the default Autopilot
// configuration and without any command, while a client agent writes.
func TestConsulServersAreReplacedWithoutLosingWrites(t *testing.T) {
	t.Parallel()
	steps := []struct {
		newFirst, leaves, leads, sameName, sameAddress bool
	}{
		{leads: true}, {}, {newFirst: true},
		{newFirst: true, leaves: true, leads: true}, {sameName: true}, {sameAddress: true, leads: true},
		{sameName: true, sameAddress: true}, {leaves: true}, {newFirst: true, leads: true},
	}
	steps = sample.Pick(steps[3:6], steps)

	c := clustertest.New(t, clustertest.Consul, 0)
	c.GossipKey = ""
	client := c.NewAgent("client")
	client.Launch()
	newServer := func() *clustertest.Host {
		h := c.NewMember()
		h.Config = map[string]any{"autopilot": nil, "bootstrap_expect": 3, "leave_on_terminate": true, "retry_join": []string{client.Address(clustertest.Gossip)}, "retry_interval": "1s"}
		return h
	}
	for range 3 {
		newServer()
	}
	c.Start()
	fixture.AwaitPeers(t, client, c.Members...)
	acknowledged := keepWriting(t, client)

	for k, step := range steps {
		began := time.Now()
		old := c.Members[0]
		leader, peers := fixture.AwaitPeers(t, client, c.Members...)
		if want := map[bool]*clustertest.Host{true: old, false: c.Members[1]}[step.leads]; leader != want { // only to cover both roles
			fixture.ConsulPrints(t, client, "operator raft transfer-leader -id "+peers[want].ID, true, "Success")
		}
		fresh := newServer()
		if step.sameName {
			fresh.Name = old.Name
		}
		if step.sameAddress {
			fresh.SetPort(clustertest.Gossip, old.Port(clustertest.Gossip))
			fresh.SetPort(clustertest.Peer, old.Port(clustertest.Peer))
		}
		if step.newFirst {
			fresh.Launch()
			fixture.AwaitPeers(t, client, c.Members...)
		}
		if step.leaves {
			testkit.Check(t, old.Stop())
		} else {
			old.Kill()
		}
		if !step.newFirst {
			fresh.Launch()
		}
		if !fixture.LogsWithin(fresh.Process, "promoted to a voting member", 3*time.Minute) {
			t.Fatalf("step %d %+v: the new server has no vote:\n%s", k+1, step, fresh.Log.Tail())
		}
		c.Forget(old)
		fixture.AwaitPeers(t, client, c.Members...)
		before := len(acknowledged(false))
		testkit.Eventually(t, "writes continue", func() error {
			if len(acknowledged(false)) == before {
				return fmt.Errorf("no write was acknowledged after step %d", k+1)
			}
			return nil
		})
		t.Logf("step %d %+v: %s, %d writes so far", k+1, step, time.Since(began).Round(time.Second), before)
	}

	keys := acknowledged(true)
	for _, h := range c.Members {
		var pairs []struct {
			Key   string
			Value []byte
		}
		body := fixture.AwaitResponse(t, h, "/v1/kv/?recurse&consistent", func(status int, _ string) bool { return status == http.StatusOK })
		testkit.Check(t, json.Unmarshal([]byte(body), &pairs))
		stored := map[string]string{}
		for _, p := range pairs {
			stored[p.Key] = string(p.Value)
		}
		for _, key := range keys {
			if stored[key] != key {
				t.Fatalf("%s has %q for the acknowledged key %s", h, stored[key], key)
			}
		}
	}
	t.Logf("all %d acknowledged writes are on all three servers", len(keys))
}

// keepWriting writes new keys through an agent. The result returns the acknowledged keys, and with
// stop it ends the writes first.
func keepWriting(t *testing.T, h *clustertest.Host) func(stop bool) []string {
	var (
		mu      sync.Mutex
		keys    []string
		writing sync.WaitGroup
	)
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(writing.Wait)
	writing.Go(func() {
		for k := 0; ctx.Err() == nil; k++ {
			key := fmt.Sprint("key", k)
			if fixture.PutKV(h, key, key) == nil {
				mu.Lock()
				keys = append(keys, key)
				mu.Unlock()
			}
			fixture.Wait(ctx, 20*time.Millisecond)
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
