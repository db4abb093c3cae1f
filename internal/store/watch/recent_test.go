package watch

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

// TestLaggingWatchesShareEvents: the work for an event does not grow with the number of watches that have missed it.
func TestLaggingWatchesShareEvents(t *testing.T) {
	t.Parallel()
	const watches, puts = 50, 20
	m := start(t, func(o *Options) { o.StreamBytes = 500 })
	s := m.stream()
	for range watches {
		s.mustWatch(t, Request{Span: span("k", "l")})
	}
	for range puts {
		m.put("k", "v")
		m.put("other", "v")
	}
	encoded := 0
	for got := 0; got < watches*puts; {
		for _, e := range s.recv(t).Events {
			got++
			_, err := e.Encoded(false, func(*Event, *mvcc.KV) []byte { encoded++; return []byte{1} })
			must(t, err)
		}
	}
	s.nothing(t)
	if m.hub.slow.Load() == 0 || encoded > 2*puts { // once for those that were in time, and once for the others
		t.Errorf("%d watches lagged, and %d events were encoded %d times", m.hub.slow.Load(), puts, encoded)
	}
}

// TestRecentKeepsNoReplacedVersions: they are not counted, and a deletion of a few bytes can have one of a megabyte.
func TestRecentKeepsNoReplacedVersions(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.StreamBytes = 500 })
	s, stalled := m.stream(), m.stream()
	s.mustWatch(t, Request{Span: span("k", ""), PrevKV: true})
	stalled.mustWatch(t, Request{Span: span("k", "")})
	const puts = 20
	for range puts {
		m.put("k", "v")
	}
	for got := 0; got < puts; {
		for _, e := range s.recv(t).Events {
			if prev, err := e.Prev(); err != nil || (prev == nil) != (got == 0) {
				t.Fatalf("event %d replaced %v, %v", got, prev, err)
			}
			got++
		}
	}
	if kept := m.hub.recent.events; len(kept) == 0 || slices.ContainsFunc(kept, func(e *Event) bool { return e.prev != nil }) {
		t.Errorf("none of %d events may have its replaced version", len(kept))
	}
}

// TestRecentIsBounded: a watch that has missed more than is kept gets it all, in whole revisions, and then nothing is kept any more.
func TestRecentIsBounded(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.StreamBytes = 500 })
	s := m.stream()
	s.mustWatch(t, Request{Span: span("k", "l")})
	value := strings.Repeat("v", 100_000)
	write := func(prefix string) {
		must(t, m.write(func(w *mvcc.Writer) (err error) {
			for i := 0; i < 3 && err == nil; i++ {
				_, err = w.Put(fmt.Append(nil, prefix, i), []byte(value), mvcc.PutOptions{})
			}
			return err
		}))
		if r := &m.hub.recent; pendingBytes(r.events) > recentBytes || len(r.events)%3 != 0 {
			t.Fatalf("%d events with %d bytes are kept", len(r.events), pendingBytes(r.events))
		}
	}
	const revisions = 40
	for range revisions {
		write("k")
	}
	for got := 0; got < 3*revisions; {
		events := s.recv(t).Events
		for _, e := range events {
			if want := int64(2 + got/3); e.KV.ModRevision != want || len(events)%3 != 0 {
				t.Fatalf("revision %d among %d events, want %d", e.KV.ModRevision, len(events), want)
			}
			got++
		}
	}
	s.nothing(t)
	for range 20 {
		write("other")
	}
	if m.hub.recent.events != nil {
		t.Error("events are kept although no watch lags")
	}
}

// TestLargeDeletionIsQueuedAndShared checks that a stream with queued events does not read its own
// copy of a deletion that is too large for the cache, unless its queue is already over the limit.
func TestLargeDeletionIsQueuedAndShared(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	keys := make([]string, recentEvents+1)
	for i := range keys {
		keys[i] = fmt.Sprintf("k%06d", i)
	}
	m.txnPuts(keys...)
	idle, busy := m.stream(), m.stream()
	idle.mustWatch(t, Request{Span: span("k", "l")})
	busy.mustWatch(t, Request{Span: span("a", "l")})
	busy.mustWatch(t, Request{Span: span("k", "m")})
	m.put("a", "v")
	m.del("k", "l")
	want := idle.recv(t).Events
	if len(want) != len(keys) || string(want[len(want)-1].KV.Key) != keys[len(keys)-1] {
		t.Fatalf("got %d events, want one for each of %d keys", len(want), len(keys))
	}
	shared, copied := 0, 0
	for range 3 {
		switch got := busy.recv(t).Events; {
		case slices.Equal(got, want):
			shared++
		case slices.EqualFunc(got, want, func(a, b *Event) bool { return reflect.DeepEqual(a.Event, b.Event) }):
			copied++
		}
	}
	if shared != 1 || copied != 1 {
		t.Errorf("%d watches share the events and %d read them again, want 1 and 1", shared, copied)
	}
}
