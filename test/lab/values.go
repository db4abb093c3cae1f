package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/history"
)

// The values in the history are short, so the members keep them in their tables. The values in this
// file are large enough for blob files. They are ballast, and a ledger checks them instead.

// valuePrefix is the prefix of a round's large values.
func valuePrefix(round int) string { return fmt.Sprintf("%svalues/%06d/", ballast, round) }

// largeValues has the writes of the current round and of the round before. A value therefore meets
// the faults of a whole round before it is deleted.
type largeValues struct {
	current, previous *testkit.Ledger
	written           atomic.Int64 // bytes that were acknowledged in all rounds
}

// writeValues starts the writer of a round, which first deletes the values that have no ledger.
func (lab *laboratory) writeValues(ctx context.Context, work *sync.WaitGroup) {
	lab.values.previous = lab.values.current
	lab.values.current = new(testkit.Ledger)

	c := lab.l.client()
	work.Go(func() {
		old := clientv3.OpDelete(valuePrefix(0), clientv3.WithRange(valuePrefix(lab.l.round-1)))
		_ = c.commitAnywhere(ctx, old) // if this fails, the next round deletes them
		for ; ctx.Err() == nil; wait(ctx, 200*time.Millisecond) {
			_ = lab.writeValue(ctx, c, 2100+c.rng.IntN(6000)) // faults make it fail
		}
	})
}

// writeValue writes a new key with a value that does not compress.
func (lab *laboratory) writeValue(ctx context.Context, c *client, size int) error {
	key, value := valuePrefix(lab.l.round)+lab.l.unique(), randomValue(size)
	acknowledge := lab.values.current.Put(key, value)
	if err := c.commitAnywhere(ctx, clientv3.OpPut(key, value)); err != nil {
		return err
	}
	acknowledge()
	lab.values.written.Add(int64(size))
	return nil
}

// commitAnywhere sends a change of ballast to a random member once.
func (c *client) commitAnywhere(ctx context.Context, op clientv3.Op) error {
	members := c.l.c.all()
	slot := members[c.rng.IntN(len(members))].slot
	conn, err := c.l.connection(slot, c.id)
	if err != nil {
		return err
	}
	if _, outcome := c.commitBallast(ctx, slot, conn, opTimeout, []clientv3.Op{op}); outcome != history.Answered {
		return errors.New(c.why)
	}
	return nil
}

// checkValues reads the large values from every member, and compares them with their ledgers.
func (lab *laboratory) checkValues(ctx context.Context) error {
	for age, ledger := range []*testkit.Ledger{lab.values.current, lab.values.previous} {
		if ledger == nil {
			continue
		}
		for _, m := range lab.c.all() {
			have, err := lab.c.read(ctx, m, valuePrefix(lab.l.round-age))
			if err != nil {
				return fmt.Errorf("reading the large values from %s: %w", m.Name, err)
			}
			if err := ledger.Compare(have); err != nil {
				lab.wrong(ledgerLost, fmt.Sprintf("the large values on %s: %v", m.Name, err))
			}
		}
	}
	lab.tally("large values", int(lab.values.current.Acknowledged()))
	return nil
}

// read returns the keys below prefix with their values, from a linearizable read through m.
func (c *cluster) read(ctx context.Context, m *member, prefix string) (map[string]string, error) {
	conn, err := c.client(m.slot)
	if err != nil {
		return nil, err
	}
	have := map[string]string{}
	return have, testkit.PollSlowly(ctx, recoverWithin, func() error {
		call, done := context.WithTimeout(ctx, time.Minute)
		defer done()
		list, err := conn.Get(call, prefix, clientv3.WithPrefix())
		if err != nil {
			return err
		}
		for _, kv := range list.Kvs {
			have[string(kv.Key)] = string(kv.Value)
		}
		return nil
	})
}
