package diskfaults

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

const (
	requestTimeout = 30 * time.Second
	largeValue     = 6000 // bytes of a value that goes to a blob file
)

// writer puts and deletes keys of its own, and records that in a ledger. It abandons a key after a
// write without an answer, because the ledger requires that the writes of a key do not overlap.
type writer struct {
	ledger  *testkit.Ledger
	rng     *rand.Rand
	prefix  string
	created int
	keys    []string // may be written again
}

func newWriter(ledger *testkit.Ledger, rng *rand.Rand) *writer {
	return &writer{ledger: ledger, rng: fork(rng), prefix: fmt.Sprintf("%016x/", rng.Uint64())}
}

// randomText returns about n bytes that do not compress to less than half.
func randomText(rng *rand.Rand, n int) string {
	b := make([]byte, n/2)
	for i := range b {
		b[i] = byte(rng.UintN(256))
	}
	return hex.EncodeToString(b)
}

func (w *writer) newKey() string {
	w.created++
	key := fmt.Sprintf("%s%05d", w.prefix, w.created)
	w.keys = append(w.keys, key)
	return key
}

// write makes one random change.
func (w *writer) write(ctx context.Context, cl *clientv3.Client) error {
	var key string
	if len(w.keys) < 8 || len(w.keys) < 40 && w.rng.IntN(4) == 0 {
		key = w.newKey()
	} else {
		key = oneOf(w.rng, w.keys...)
	}

	switch {
	case w.rng.IntN(6) == 0:
		return w.send(ctx, cl, clientv3.OpDelete(key))
	case w.rng.IntN(20) == 0:
		return w.send(ctx, cl, clientv3.OpPut(key, randomText(w.rng, largeValue)))
	}
	return w.send(ctx, cl, clientv3.OpPut(key, randomText(w.rng, 40+w.rng.IntN(240))))
}

// writeMany makes n changes, or returns the first error.
func (w *writer) writeMany(ctx context.Context, cl *clientv3.Client, n int) error {
	for range n {
		if err := w.write(ctx, cl); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) send(ctx context.Context, cl *clientv3.Client, op clientv3.Op) error {
	key := string(op.KeyBytes())
	var acknowledge func()
	if op.IsDelete() {
		acknowledge = w.ledger.Delete(key)
	} else {
		acknowledge = w.ledger.Put(key, string(op.ValueBytes()))
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if _, err := cl.Do(ctx, op); err != nil {
		w.keys = slices.DeleteFunc(w.keys, func(k string) bool { return k == key })
		return err
	}
	acknowledge()
	return nil
}

// load starts writers that continue after errors, until stop is called.
func (c *cluster) load(cl *clientv3.Client, writers int) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	for range writers {
		w := newWriter(c.ledger, c.rng)
		running.Go(func() {
			for ctx.Err() == nil {
				// Poll delays the next write after an error. Many errors are expected.
				_ = testkit.Poll(ctx, 100*time.Millisecond, func() error { return w.write(ctx, cl) })
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// trim deletes all keys if there are more than limit, so that long runs stay small.
func (c *cluster) trim(cl *clientv3.Client, limit int) {
	c.t.Helper()
	keys := c.ledger.Keys()
	if len(keys) <= limit {
		return
	}

	ctx := inprocess.Context(c.t)
	answer, err := cl.Delete(ctx, "", clientv3.WithPrefix())
	testkit.Check(c.t, err)
	for _, key := range keys {
		c.ledger.Delete(key)()
	}
	_, err = cl.Compact(ctx, answer.Header.Revision)
	testkit.Check(c.t, err)
}

// readAll returns all keys with their values, and the revision.
func readAll(cl *clientv3.Client, options ...clientv3.OpOption) (map[string]string, int64, error) {
	ctx, cancel := context.WithTimeout(cl.Ctx(), requestTimeout)
	defer cancel()
	answer, err := cl.Get(ctx, "", append(options, clientv3.WithPrefix())...)
	if err != nil {
		return nil, 0, err
	}

	got := make(map[string]string, len(answer.Kvs))
	for _, kv := range answer.Kvs {
		got[string(kv.Key)] = string(kv.Value)
	}
	return got, answer.Header.Revision, nil
}

// exercise makes a member write every kind of file, with writes, a compaction, a flush and more
// writes. It returns the first error.
func exercise(m *inprocess.Member, w *writer) error {
	cl := dialUntilExit(m)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(cl.Ctx(), time.Minute)
	defer cancel()
	if err := awaitLargeValues(ctx, m); err != nil {
		return err
	}

	// This request fills half of a segment with one sync, so the next segment is reserved. Its
	// comparison fails, so it does not change the state.
	never := clientv3.Compare(clientv3.Version("never"), ">", 0)
	if _, err := cl.Txn(ctx).If(never).Then(clientv3.OpPut("never", strings.Repeat("x", 530<<10))).Commit(); err != nil {
		return err
	}

	if err := w.writeMany(ctx, cl, 17); err != nil {
		return err
	}
	for range 3 {
		if err := w.send(ctx, cl, clientv3.OpPut(w.newKey(), randomText(w.rng, largeValue))); err != nil {
			return err
		}
	}

	_, revision, err := readAll(cl)
	if err != nil {
		return err
	}
	if _, err := cl.Compact(ctx, revision, clientv3.WithCompactPhysical()); err != nil {
		return err
	}
	if _, err := cl.Defragment(ctx, cl.Endpoints()[0]); err != nil {
		return err
	}
	return w.writeMany(ctx, cl, 20)
}

// startAndExercise starts the only member of c, and requires that exercise succeeds.
func (c *cluster) startAndExercise() {
	c.t.Helper()
	c.start()
	testkit.Check(c.t, exercise(c.members[0], newWriter(c.ledger, c.rng)))
}

// awaitLargeValues waits until the feature level allows blob files. A new cluster raises its level
// shortly after it starts. Unlike inprocess.Settle, it does not fail the test if the member exits.
func awaitLargeValues(ctx context.Context, m *inprocess.Member) error {
	web := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	return testkit.Poll(ctx, testkit.Patience, func() error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, m.AdminURL("upgrade"), nil)
		if err != nil {
			return testkit.Permanent(err)
		}
		response, err := web.Do(request)
		if err != nil {
			return testkit.Permanent(err)
		}

		var status struct{ FeatureLevel uint32 }
		if err := errors.Join(json.NewDecoder(response.Body).Decode(&status), response.Body.Close()); err != nil {
			return testkit.Permanent(err)
		}
		if status.FeatureLevel < state.LargeValueLevel {
			return fmt.Errorf("the feature level is %d, want %d", status.FeatureLevel, state.LargeValueLevel)
		}
		return nil
	})
}
