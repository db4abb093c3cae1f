package watch

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// space is a keyspace in memory and its hub, connected as in core. A goroutine that writes acts as the applier.
type space struct {
	t      testing.TB
	engine *storage.Engine
	rows   *mvcc.Space
	hub    *Hub
	turn   sync.Mutex // the applier's

	mu            sync.Mutex // guards the rest
	now           time.Time
	opener        func(*mvcc.KV) ([]byte, error)
	refuse        func(storage.Span) error
	reads, opened int // calls of Events and of Versions
}

func start(t testing.TB, change func(*Options)) *space {
	t.Helper()
	e, err := storage.Open(storage.Options{FS: vfs.NewMem(), Dir: "state", Split: mvcc.Split, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	must(t, err)
	t.Cleanup(func() { must(t, e.Close()) })
	rows, err := mvcc.OpenSpace(e, mvcc.SpaceEtcd)
	must(t, err)
	m := &space{t: t, engine: e, rows: rows, now: time.Unix(1_700_000_000, 0)}
	o := Options{
		StreamBytes: 4 << 20, ProgressInterval: time.Minute, Clock: m.time, Logger: slog.New(slog.DiscardHandler),
		Random: func() (uint64, error) { return math.MaxUint64, nil },
	}
	if change != nil {
		change(&o)
	}
	m.hub = NewHub(m, rows.Revision(), o)
	return m
}

// set changes the answers that the hub gets from its Source.
func (m *space) set(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func (m *space) time() (now time.Time) {
	m.set(func() { now = m.now })
	return now
}

// pass advances the clock and calls Tick.
func (m *space) pass(d time.Duration) {
	m.set(func() { m.now = m.now.Add(d) })
	m.hub.Tick(m.time())
}

// Events implements Source.
func (m *space) Events(work *turns.Work, span storage.Span, from, to int64, maxRevs, maxBytes int) ([]mvcc.RevisionEvents, int64, error) {
	m.set(func() { m.reads++ })
	return m.rows.Events(storage.Metered(m.engine, work), span, from, to, maxRevs, maxBytes)
}

// CompactRevision implements Source.
func (m *space) CompactRevision() int64 { return m.rows.CompactRevision() }

// Versions implements Source.
func (m *space) Versions(work *turns.Work) (Versions, error) {
	m.set(func() { m.opened++ })
	v, err := m.rows.Versions(storage.Metered(m.engine, work))
	return decrypting{v, m}, err
}

type decrypting struct {
	*mvcc.Versions
	m *space
}

func (d decrypting) Previous(e *mvcc.Event) (mvcc.KV, bool, error) {
	kv, ok, err := d.Versions.Previous(e)
	if opener := d.m.Decrypter(); opener != nil && ok && err == nil {
		kv.Value, err = opener(&kv)
	}
	return kv, ok, err
}

// Decrypter implements Source.
func (m *space) Decrypter() (opener func(*mvcc.KV) ([]byte, error)) {
	m.set(func() { opener = m.opener })
	return opener
}

// Authorize implements Source.
func (m *space) Authorize(_ policy.Principal, span storage.Span) (err error) {
	m.set(func() {
		if m.refuse != nil {
			err = m.refuse(span)
		}
	})
	return err
}

// write applies one request and dispatches its events.
func (m *space) write(f func(w *mvcc.Writer) error) error {
	m.turn.Lock()
	defer m.turn.Unlock()
	b := m.engine.NewBatch()
	defer b.Close()
	w := m.rows.NewWriter(m.engine, b)
	w.Begin()
	if err := f(w); err != nil {
		return err
	}
	w.End()
	events, err := w.Finish()
	if err != nil {
		return err
	}
	if err := m.engine.Apply(b); err != nil {
		return err
	}
	m.rows.Publish(w)
	if len(events) > 0 {
		m.hub.Dispatch(events, m.rows.Revision())
	}
	return nil
}

func (m *space) put(key, value string) int64 {
	m.t.Helper()
	must(m.t, m.write(func(w *mvcc.Writer) error {
		_, err := w.Put([]byte(key), []byte(value), mvcc.PutOptions{})
		return err
	}))
	return m.rows.Revision()
}

// txnPuts writes keys in one revision.
func (m *space) txnPuts(keys ...string) {
	m.t.Helper()
	must(m.t, m.write(func(w *mvcc.Writer) error {
		for _, key := range keys {
			if _, err := w.Put([]byte(key), []byte("v"), mvcc.PutOptions{}); err != nil {
				return err
			}
		}
		return nil
	}))
}

func (m *space) del(start, end string) {
	m.t.Helper()
	must(m.t, m.write(func(w *mvcc.Writer) error {
		_, _, err := w.DeleteSpan(span(start, end), false)
		return err
	}))
}

func (m *space) compact(revision int64) {
	m.t.Helper()
	must(m.t, m.write(func(w *mvcc.Writer) error { return w.Compact(revision) }))
}

// span is one key, or from start to end; end "∞" is no bound.
func span(start, end string) storage.Span {
	switch end {
	case "":
		return storage.KeySpan([]byte(start))
	case "∞":
		return storage.Span{Start: []byte(start)}
	}
	return storage.Span{Start: []byte(start), End: []byte(end)}
}

func describe(events []*Event) (s string) {
	for _, e := range events {
		op := "+"
		if e.Type == mvcc.EventDelete {
			op = "-"
		}
		s += fmt.Sprintf("%s%s@%d ", op, e.KV.Key, e.KV.ModRevision)
	}
	return s
}

// want fails unless err is the fault.
func want(t testing.TB, err, fault error) {
	t.Helper()
	if !errors.Is(err, fault) {
		t.Fatalf("got %v, want %v", err, fault)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// later runs f in a goroutine and returns a function that waits for its error.
func later(t testing.TB, f func() error) func() error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	return func() error {
		t.Helper()
		select {
		case err := <-done:
			return err
		case <-time.After(30 * time.Second):
			return errors.New("still waiting after 30 s")
		}
	}
}
