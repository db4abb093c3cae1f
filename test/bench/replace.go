package main

import (
	"context"
	cryptorand "crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// replacementRate is the number of puts per second while a member is replaced.
const replacementRate = 500

func replacementWorkload() workload {
	return workload{name: "million-replace", label: "replacement member at a million keys",
		description: fmt.Sprintf("An empty learner joins two members with the data of `million-start`, under %d puts per second. "+
			"The time runs from the learner's start until it is promoted and has answered a linearizable read.", replacementRate),
		seed: (*bench).seedReplacement, measure: (*bench).measureReplacement, rival: etcdPlain, command: "txn-put", clients: 8, keys: 1_000_000, total: 1_000_000, size: 256,
		rows: []row{{"seconds until it votes", seconds, target{}}, {"puts meanwhile, p99, ms", p99, target{}}}}
}

// seedReplacement grows a restored member into a cluster of two. Each round adds a third member and
// removes it again, so it begins like a cluster of three whose failed member has been removed.
func (b *bench) seedReplacement(ctx context.Context, c *cluster, w workload) error {
	if _, err := b.measureRestore(ctx, c, w.scaled(b.scale)); err != nil {
		return err
	}
	client := c.client()
	defer client.Close()
	if c.CA == nil { // the restored data has a peer URL with TLS
		list, err := client.MemberList(ctx)
		if err != nil {
			return err
		}
		if _, err := client.MemberUpdate(ctx, list.Members[0].ID, []string{c.Members[0].URL(clustertest.Peer)}); err != nil {
			return err
		}
	}
	h, id := c.addLearner(ctx, client)
	return c.join(ctx, client, h, id)
}

func (b *bench) measureReplacement(ctx context.Context, c *cluster, w workload) (sample, error) {
	client := c.client()
	defer client.Close()
	h, id := c.addLearner(ctx, client)
	writing, stop := context.WithCancel(ctx)
	defer stop()
	writes := make(chan sample, 1)
	go func() { writes <- writeSteadily(writing, client, w) }()
	begin := time.Now()
	if err := c.join(ctx, client, h, id); err != nil {
		return sample{}, err
	}
	took := time.Since(begin)
	stop()
	s := <-writes
	s.Seconds = took.Seconds()

	own := c.clientOf(h.URL(clustertest.Client))
	defer own.Close()
	resp, err := own.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil {
		return s, err
	}
	if resp.Count != int64(w.total) {
		return s, fmt.Errorf("the new member has %d keys, want %d", resp.Count, w.total)
	}
	h.Kill()
	c.Forget(h)
	return s, errors.Join(os.RemoveAll(h.DataDir), retry(ctx, func(ctx context.Context) error {
		_, err := client.MemberRemove(ctx, id)
		return except(err, rpctypes.ErrMemberNotFound)
	}))
}

// addLearner announces a new member, which etcd refuses during the first seconds after a start.
func (c *cluster) addLearner(ctx context.Context, client *clientv3.Client) (h *clustertest.Host, id uint64) {
	h = c.NewMember()
	testkit.Check(c.t, retry(ctx, func(ctx context.Context) error {
		resp, err := client.MemberAddAsLearner(ctx, []string{h.URL(clustertest.Peer)})
		if err == nil {
			id = resp.Member.ID
		}
		return err
	}))
	// etcd exits if the member that it asks for the list of members has not applied the change.
	for _, m := range c.Running() {
		testkit.Check(c.t, readThrough(m))
	}
	return h, id
}

// join starts a learner, and returns once it is a voter that has answered a linearizable read.
func (c *cluster) join(ctx context.Context, client *clientv3.Client, h *clustertest.Host, id uint64) error {
	h.Launch()
	return retry(ctx, func(ctx context.Context) error {
		if !h.Running() {
			return testkit.Permanent(fmt.Errorf("the new member has exited:\n%s", h.Log.Tail()))
		}
		if !h.Log.Contains(clustertest.ReadyLine) {
			return errors.New("the new member is not ready")
		}
		_, err := client.MemberPromote(ctx, id)
		if err := except(err, rpctypes.ErrMemberNotLearner); err != nil {
			return err
		}
		return readThrough(h)
	})
}

// readThrough sends a linearizable read. It avoids etcd's client, whose backoff would add to the time.
func readThrough(h *clustertest.Host) error {
	return h.Call(clustertest.Client, "POST /v3/kv/range", map[string][]byte{"key": []byte("first")}, nil)
}

// retry calls try until it succeeds, for at most workloadTimeout.
func retry(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, workloadTimeout)
	defer cancel()
	return testkit.Poll(ctx, workloadTimeout, func() error { return try(ctx) })
}

// except ignores the error which says that an earlier attempt has succeeded.
func except(err, done error) error {
	if errors.Is(err, done) {
		return nil
	}
	return err
}

// writeSteadily updates random keys of etcd's benchmark tool until ctx ends. Latency counts from
// the time at which a put was due.
func writeSteadily(ctx context.Context, client *clientv3.Client, w workload) sample {
	s := sample{Failures: map[string]int64{}}
	var latencies []time.Duration
	var mu sync.Mutex
	var inFlight sync.WaitGroup
	for due := time.Now(); pause(ctx, time.Until(due)); due = due.Add(time.Second / replacementRate) {
		inFlight.Go(func() {
			key, value := make([]byte, 32), make([]byte, w.size)
			binary.PutVarint(key, rand.Int64N(int64(w.total)))
			cryptorand.Read(value)
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), quietTimeout)
			defer cancel()
			_, err := client.Put(ctx, string(key), string(value))
			mu.Lock()
			defer mu.Unlock()
			if latencies = append(latencies, time.Since(due)); err != nil {
				s.Failures["put"]++
			}
		})
	}
	inFlight.Wait()
	s.setLatencies(latencies)
	return s
}
