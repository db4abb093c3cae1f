package scorecard

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// ledger has the expected content of the store, and creates the writers that change it. Each key has
// one writer, which abandons the key after a lost answer.
type ledger struct {
	*testkit.Ledger
	writers atomic.Int64
}

func newLedger() *ledger { return &ledger{Ledger: new(testkit.Ledger)} }

// writer writes until ctx ends or an answer is missed (then on with other keys).
type writer struct {
	l     *ledger
	name  string
	rng   *rand.Rand
	gen   int
	large int      // number of upcoming writes that create a key with a large value
	live  []string // keys that may be written again
}

// writer returns a writer with keys of its own.
func (l *ledger) writer(seed uint64) *writer {
	n := l.writers.Add(1)
	return &writer{l: l, name: fmt.Sprintf("w%05d", n), rng: rand.New(rand.NewPCG(seed, uint64(n)))}
}

// bytesOf is n random bytes as text: it does not compress to less than half.
func bytesOf(rng *rand.Rand, n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.UintN(256))
	}
	return hex.EncodeToString(b)
}

// one makes one write and reports whether it was acknowledged.
func (w *writer) one(ctx context.Context, cl *clientv3.Client) bool {
	key := ""
	if w.large > 0 || len(w.live) < 8 || w.rng.IntN(4) == 0 && len(w.live) < 40 {
		w.gen++
		key = fmt.Sprintf("%s/%05d", w.name, w.gen)
		w.live = append(w.live, key)
	} else {
		key = w.live[w.rng.IntN(len(w.live))]
	}
	value, size := "", 20+w.rng.IntN(120)
	if w.large > 0 || w.rng.IntN(20) == 0 {
		size = 3000
	}
	if w.large > 0 || w.rng.IntN(6) > 0 {
		value = bytesOf(w.rng, size)
	}
	w.large = max(w.large-1, 0)
	call, done := context.WithTimeout(ctx, 30*time.Second)
	defer done()
	var acknowledge func()
	var err error
	if value == "" {
		acknowledge = w.l.Delete(key)
		_, err = cl.Delete(call, key)
	} else {
		acknowledge = w.l.Put(key, value)
		_, err = cl.Put(call, key, value)
	}
	if err != nil {
		w.live = slices.DeleteFunc(w.live, func(k string) bool { return k == key })
		return false
	}
	acknowledge()
	return true
}

// run writes until ctx ends.
func (w *writer) run(ctx context.Context, cl *clientv3.Client) {
	for ctx.Err() == nil {
		if !w.one(ctx, cl) && ctx.Err() == nil {
			select {
			case <-ctx.Done():
			case <-time.After(5 * time.Millisecond):
			}
		}
	}
}

// awaitAcked waits until the number of acknowledged writes has reached target.
func (l *ledger) awaitAcked(ctx context.Context, target int64, limit time.Duration) error {
	return testkit.Poll(ctx, limit, func() error {
		if got := l.Acknowledged(); got < target {
			return fmt.Errorf("got %d acknowledged writes, want %d", got, target)
		}
		return nil
	})
}

// load starts n writers and returns what ends them.
func (l *ledger) load(cl *clientv3.Client, n int, seed uint64) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wait sync.WaitGroup
	for range n {
		w := l.writer(seed)
		wait.Go(func() { w.run(ctx, cl) })
	}
	return func() { cancel(); wait.Wait() }
}

// readAll reads every key, linearizably, and the revision.
func readAll(cl *clientv3.Client, opts ...clientv3.OpOption) (map[string]string, int64, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	resp, err := cl.Get(ctx, "", append([]clientv3.OpOption{clientv3.WithPrefix()}, opts...)...)
	if err != nil {
		return nil, 0, err
	}
	got := make(map[string]string, len(resp.Kvs))
	for _, kv := range resp.Kvs {
		got[string(kv.Key)] = string(kv.Value)
	}
	return got, resp.Header.Revision, nil
}

// trim deletes most keys of the store, so that long runs stay small.
func (l *ledger) trim(cl *clientv3.Client, keep int) error {
	keys := l.Keys()
	if len(keys) <= keep {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	resp, err := cl.Delete(ctx, "", clientv3.WithPrefix())
	for _, k := range keys {
		l.Deleted(k, err)
	}
	if err != nil {
		return err
	}
	_, err = cl.Compact(ctx, resp.Header.Revision)
	return err
}

// copy returns a ledger of its own with what is known now: for a copy of the disk that goes its own way.
func (l *ledger) copy() *ledger {
	c := &ledger{Ledger: l.Clone()}
	c.writers.Store(l.writers.Load())
	return c
}
