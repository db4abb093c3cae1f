package replica

import (
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// unreadable is a machine whose state is damaged where it says what is durable.
type unreadable struct{ *ledger }

func (m unreadable) State() State {
	s := m.ledger.State()
	s.Durable = 0
	return s
}

// A log that is bounded in entries has the machine flushed now and then: not again and again because it does not learn what is durable.
func TestTrimOfADamagedState(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	o := StoreOptions{FS: fs, Dir: dataDir, Ring: newRing(t, fs, dataDir), KeepEntries: 5, FlushEntries: 5}
	store, err := Create(o, Bootstrap{Cluster: testCluster, Member: 1, Voters: []uint64{1}}, func(dir string) error { return buildLedger(fs, dir, []Peer{{ID: 1}}) })
	if err != nil {
		t.Fatal(err)
	}
	machine, err := openLedger(fs, store.StateDir())
	if err != nil {
		t.Fatal(err)
	}
	source := &stubborn{t: t}
	s, err := NewStepper(store, Options{Machine: unreadable{machine}, Source: source, Stamp: stampBatch, Clock: Wall{}, Rand: rand.NewPCG(1, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Kill() }()
	c := &three{t: t}
	c.check(s.Begin())
	const ticks = 50
	for i := range ticks {
		source.batch = batch(string(rune('a' + i)))
		c.check(s.Turn(true))
		for range 10 {
			c.work(s)
			s.r.peers.workers.Wait() // a flush
		}
	}
	if machine.flushes == 0 || machine.flushes > ticks {
		t.Errorf("%d flushes in %d ticks", machine.flushes, ticks)
	}
}
