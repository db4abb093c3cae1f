package load

import (
	"context"
	"strconv"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestLargeStoreRestartsWithAllKeys: the start of a member with much data after kill -9, until it answers a linearizable read.
func TestLargeStoreRestartsWithAllKeys(t *testing.T) {
	const perTxn, size = 100, 1000
	keys := sample.Pick(20_000, 10_000_000)
	c := fixture.WithClients(t, clustertest.Start(t, clustertest.Etcd, 1, clustertest.Flags("--quota-backend-bytes", strconv.Itoa(32<<30))))
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Hour)
	defer cancel()
	cl := c.Dial()
	began := time.Now()
	fixture.InParallel(t, 16, keys/perTxn, func(batch int) error {
		ops := make([]clientv3.Op, perTxn)
		for i := range ops {
			value := randomValue() // not compressible, repeated to the size
			for len(value) < size {
				value += value
			}
			ops[i] = clientv3.OpPut(scaleKey(batch*perTxn+i), value[:size])
		}
		_, err := cl.Txn(ctx).Then(ops...).Commit()
		return err
	})
	loaded := time.Since(began)
	var slowest time.Duration
	for range sample.Pick(1, 5) {
		_, err := cl.Put(ctx, "last", "x") // something to apply again
		testkit.Check(t, err)
		c.Members[0].Kill()
		began = time.Now()
		c.Members[0].Start()
		cl = c.Dial()
		r, err := cl.Get(ctx, "k", clientv3.WithPrefix(), clientv3.WithCountOnly())
		testkit.Check(t, err)
		slowest = max(slowest, time.Since(began))
		if r.Count < int64(keys) {
			t.Errorf("got %d keys, want %d", r.Count, keys)
		}
	}
	disk := diskUsage(t, c.Members[0].DataDir)
	memory := anonymous(t, c.Members[0].Process)
	t.Logf("loaded in %v; %d MB of memory after the start", loaded, memory>>20)
	record.Target(t, "large-restart", slowest <= 2*time.Second, "With %s keys (%.2f GB), the member answered a linearizable read within %s.", fixture.Thousands(keys), float64(disk)/1e9, fixture.Rounded(slowest))
}
