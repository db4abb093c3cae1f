// Package onemember runs a Core on a log that commits immediately, forming a member without disk,
// network or peers. It is fast enough for API fuzz targets, which send thousands of requests per
// second.
//
// It does not model replication, durability or the passage of time, which are tested separately.
package onemember

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The IDs of the cluster and its only member.
const (
	Cluster = 0x123
	Member  = 0xabc
)

// Now returns the member's time, which never changes.
func Now() time.Time { return time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC) }

// Start returns the Core of a new single-member cluster. The Core is closed when the test finishes.
func Start(t testing.TB) *core.Core {
	t.Helper()
	return start(t, &Log{clock: Now, term: 2}, 1, bootstrap)
}

// StartAfter is like Start, but the member first applies entries, as if it had started from a copy
// of another member's data, and then wins the next term. Its log retains entries and timestamps
// them using clock.
func StartAfter(t testing.TB, entries []replica.Entry, clock func() time.Time) (*core.Core, *Log) {
	t.Helper()
	l := &Log{clock: clock, term: 1, keep: true}
	c := start(t, l, randomBoot(), bootstrap)
	for _, e := range entries {
		l.term = e.Term
		if _, err := l.apply(e); err != nil {
			t.Fatal(err)
		}
	}
	l.Elect()
	return c, l
}

// StartFrom is like StartAfter, for the state that fill writes into an empty engine. The only member
// of that state must have the ID Member. entries are the last entries that the state has applied.
func StartFrom(t testing.TB, fill func(*storage.Engine) error, entries []replica.Entry, clock func() time.Time) (*core.Core, *Log) {
	t.Helper()
	l := &Log{clock: clock, keep: true, entries: slices.Clone(entries)}
	c := start(t, l, randomBoot(), fill)
	if err := c.Examine(func(m *state.Machine) error {
		head, err := m.Head()
		l.index, l.term = head.Index, head.Term
		return err
	}); err != nil {
		t.Fatal(err)
	}
	l.Elect()
	return c, l
}

func randomBoot() uint64 {
	var boot [8]byte
	rand.Read(boot[:])
	return binary.BigEndian.Uint64(boot[:]) | 1
}

func bootstrap(e *storage.Engine) error {
	members := []state.Member{{ID: Member, Name: "m1", PeerURLs: []string{"https://127.0.0.1:2380"}, ClientURLs: []string{"https://127.0.0.1:2379"}}}
	return state.Bootstrap(e, Cluster, members, state.MaxLevel, true)
}

func start(t testing.TB, l *Log, boot uint64, fill func(*storage.Engine) error) *core.Core {
	t.Helper()
	// A larger memtable would exceed the allocation limit of the fuzz input that happens to need it.
	engine, err := storage.Open(storage.Options{FS: vfs.NewMem(), Dir: "state", Split: mvcc.Split, MemTableBytes: 1 << 20, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	if err := fill(engine); err != nil {
		t.Fatal(err)
	}
	machine, err := state.Open(engine, state.Options{})
	if err != nil {
		t.Fatal(err)
	}
	c, err := core.New(core.Options{
		Machine: machine, Member: Member, Boot: boot, Clock: Now, Rand: rand.Reader, Audit: discardAudit{}, Logger: slog.New(slog.DiscardHandler), BcryptCost: 4,
		NewEngine: func(string) (*storage.Engine, error) { return nil, core.ErrStopped },
	})
	if err != nil {
		t.Fatal(err)
	}
	l.core = c
	c.Attach(l, noPeers{})
	c.Tick(Now())
	t.Cleanup(func() {
		c.Close()
		c.Release()
		if err := engine.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// discardAudit is an audit log that discards all events.
type discardAudit struct{}

func (discardAudit) Commit(audit.Event) error { return nil }
func (discardAudit) Note(audit.Event)         {}
func (discardAudit) Err() error               { return nil }

// noPeers is a stub peer transport for a single-member cluster.
type noPeers struct{}

func (noPeers) Call(context.Context, uint64, string, []byte) ([]byte, error) {
	return nil, core.ErrNoLeader
}
func (noPeers) Handle(string, replica.Handler) {}
