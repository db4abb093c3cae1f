package watch

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

func (m *space) stream() *Stream {
	s := m.hub.NewStream(policy.Principal{})
	m.t.Cleanup(s.Close)
	return s
}

func (s *Stream) mustWatch(t testing.TB, r Request) int64 {
	t.Helper()
	id, err := s.Watch(r)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// recv returns the next message, which must be there already or be read without waiting.
func (s *Stream) recv(t testing.TB) *Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	m, err := s.Recv(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// nothing fails if there is a message.
func (s *Stream) nothing(t testing.TB) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if m, err := s.Recv(ctx); err == nil {
		t.Fatalf("unexpected message %+v %s", m, describe(m.Events))
	}
}

func (s *Stream) wantEvents(t testing.TB, id int64, text string) {
	t.Helper()
	m := s.recv(t)
	if m.Kind != Events || m.ID != id || strings.TrimSpace(describe(m.Events)) != text {
		t.Fatalf("got %d %d %v %s, want %d %s", m.Kind, m.ID, m.Reason, describe(m.Events), id, text)
	}
	if last := m.Events[len(m.Events)-1].KV.ModRevision; m.Revision < last {
		t.Fatalf("revision %d before that of its event, %d", m.Revision, last)
	}
}

func TestWatchTable(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before func(*space)
		req    Request
		after  func(*space)
		want   []string
	}{
		"key from now": {
			before: func(m *space) { m.put("a", "0") },
			req:    Request{Span: span("a", "")},
			after:  func(m *space) { m.put("a", "1"); m.put("b", "1"); m.put("a\x00", "1"); m.del("a", "") },
			want:   []string{"+a@3 -a@6"},
		},
		"range, revisions whole": {
			req:   Request{Span: span("a", "c")},
			after: func(m *space) { m.txnPuts("a", "b", "c"); m.del("a", "z") },
			want:  []string{"+a@2 +b@2 -a@3 -b@3"},
		},
		"open end": {
			req:   Request{Span: span("b", "∞")},
			after: func(m *space) { m.put("a", ""); m.put("b", ""); m.put("\xff\xff", "") },
			want:  []string{"+b@3 +\xff\xff@4"},
		},
		"from the past": {
			before: func(m *space) { m.put("a", "1"); m.put("b", "1"); m.put("a", "2") },
			req:    Request{Span: span("a", ""), StartRevision: 2},
			after:  func(m *space) { m.put("a", "3") },
			want:   []string{"+a@2 +a@4 +a@5"}, // read in one piece: the third put came before the first Recv
		},
		"from the future": {
			before: func(m *space) { m.put("a", "1") },
			req:    Request{Span: span("a", ""), StartRevision: 4},
			after:  func(m *space) { m.put("a", "2"); m.put("a", "3"); m.put("a", "4") },
			want:   []string{"+a@4 +a@5"},
		},
		"no puts": {
			req:   Request{Span: span("a", ""), NoPut: true},
			after: func(m *space) { m.put("a", "2"); m.del("a", ""); m.put("a", "3") },
			want:  []string{"-a@3"},
		},
		"no deletes, from the past": {
			before: func(m *space) { m.put("a", "2"); m.del("a", "") },
			req:    Request{Span: span("a", ""), NoDelete: true, StartRevision: 1},
			after:  func(m *space) { m.put("a", "3") },
			want:   []string{"+a@2 +a@4"},
		},
		"compact revision itself can be read": {
			before: func(m *space) { m.put("a", "1"); m.put("a", "2"); m.put("a", "3"); m.compact(3) },
			req:    Request{Span: span("a", ""), StartRevision: 3},
			want:   []string{"+a@3 +a@4"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := start(t, nil)
			if c.before != nil {
				c.before(m)
			}
			s := m.stream()
			id := s.mustWatch(t, c.req)
			if c.after != nil {
				c.after(m)
			}
			for _, text := range c.want {
				s.wantEvents(t, id, text)
			}
			s.nothing(t)
		})
	}
}

func TestWatchIDs(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	s := m.stream()
	req := Request{Span: span("a", "")}
	if id := s.mustWatch(t, req); id != 0 {
		t.Fatal(id)
	}
	req.ID = 1
	if id := s.mustWatch(t, req); id != 1 {
		t.Fatal(id)
	}
	_, err := s.Watch(req)
	want(t, err, ErrDuplicateID)
	req.ID = 0
	if id := s.mustWatch(t, req); id != 2 {
		t.Fatal(id)
	}
	if !s.Cancel(1) || s.Cancel(1) || s.Cancel(77) {
		t.Fatal("cancel")
	}
	req.ID = 1
	if id := s.mustWatch(t, req); id != 1 {
		t.Fatal(id)
	}
	_, err = s.Watch(Request{Span: storage.Span{Start: []byte("b"), End: []byte("a")}})
	want(t, err, ErrEmptyRange)
	_, err = s.Watch(Request{Span: span("a", ""), StartRevision: -1})
	want(t, err, mvcc.ErrCompacted)
}

func TestWatchCancelDropsWhatIsQueued(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	s := m.stream()
	a, b := s.mustWatch(t, Request{Span: span("a", "")}), s.mustWatch(t, Request{Span: span("a", "b")})
	m.put("a", "1")
	s.Cancel(a)
	s.wantEvents(t, b, "+a@2")
	s.nothing(t)
	s.Cancel(b)
	if n := m.hub.watches.Load(); n != 0 || s.buffered != 0 {
		t.Fatal(n, s.buffered)
	}
}

func TestWatchCompacted(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	for range 5 {
		m.put("a", "x")
	}
	m.compact(4)
	s := m.stream()
	id := s.mustWatch(t, Request{Span: span("a", ""), StartRevision: 3})
	msg := s.recv(t)
	if msg.Kind != Canceled || msg.ID != id || msg.CompactRevision != 4 || msg.Revision != 6 {
		t.Fatalf("%+v", msg)
	}
	if s.Cancel(id) {
		t.Fatal("it is gone")
	}
}

// TestWatchSlowConsumer: a stream that is not read keeps a bounded queue, and loses nothing.
func TestWatchSlowConsumer(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.StreamBytes = 2000 })
	s := m.stream()
	all, one := s.mustWatch(t, Request{Span: span("k", "l")}), s.mustWatch(t, Request{Span: span("k7", "")})
	const n = 300
	for i := range n {
		m.txnPuts(fmt.Sprintf("k%d", i%10), fmt.Sprintf("k%d.", i%10))
		if s.buffered > 2000+4*eventOverhead {
			t.Fatalf("%d bytes are queued", s.buffered)
		}
	}
	if m.hub.slow.Load() == 0 {
		t.Fatal("the test does not test anything")
	}
	next := map[int64]int64{all: 2, one: 2 + 7}
	for next[all] < n+2 || next[one] < n+2 {
		msg := s.recv(t)
		var revs []int64
		for _, e := range msg.Events {
			if len(revs) == 0 || revs[len(revs)-1] != e.KV.ModRevision {
				revs = append(revs, e.KV.ModRevision)
			}
		}
		for _, rev := range revs {
			if rev != next[msg.ID] {
				t.Fatalf("watch %d: revision %d, want %d", msg.ID, rev, next[msg.ID])
			}
			if msg.ID == all {
				next[all]++
			} else {
				next[one] += 10
			}
		}
		if msg.ID == all && len(msg.Events) != 2*len(revs) {
			t.Fatal("a revision was split")
		}
	}
	s.nothing(t)
	if s.lag.Len() != 0 || s.buffered != 0 {
		t.Fatal("still behind")
	}
	m.put("k7", "live again")
	s.recv(t)
	s.recv(t)
	s.nothing(t)
}

func TestWatchSlowConsumerMeetsCompaction(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.StreamBytes = 500 })
	s := m.stream()
	id := s.mustWatch(t, Request{Span: span("a", "")})
	for range 10 {
		m.put("a", "x")
	}
	m.compact(11)
	got := ""
	for {
		msg := s.recv(t)
		if msg.Kind == Canceled {
			if msg.ID != id || msg.CompactRevision != 11 {
				t.Fatalf("%+v", msg)
			}
			break
		}
		got += describe(msg.Events)
	}
	if !strings.HasPrefix(got, "+a@2 +a@3 ") || strings.Contains(got, "@11") {
		t.Fatal(got) // what was queued before it fell behind was delivered, in order
	}
	s.nothing(t)
}

// TestWatchAgainstModel: random writers, watches and readers; every watch sees exactly what the log of events says.
func TestWatchAgainstModel(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.StreamBytes = 3000 })
	r := rand.New(rand.NewPCG(1, 2))
	type watch struct {
		s    *Stream
		id   int64
		span storage.Span
		from int64
		got  []string
	}
	var watches []*watch
	streams := []*Stream{m.stream(), m.stream(), m.stream()}
	var history []string // of events, "rev key", by revision order
	key := func() string { return fmt.Sprintf("%c%d", 'a'+r.IntN(4), r.IntN(3)) }
	take := func(s *Stream) bool {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		msg, err := s.Recv(ctx)
		if err != nil {
			return false
		}
		for _, w := range watches {
			if w.s == s && w.id == msg.ID {
				for _, e := range msg.Events {
					w.got = append(w.got, fmt.Sprintf("%d %s", e.KV.ModRevision, e.KV.Key))
				}
			}
		}
		return true
	}
	for range 600 {
		switch r.IntN(10) {
		case 0:
			if len(watches) < 40 {
				s := streams[r.IntN(len(streams))]
				w := &watch{s: s, span: span(key(), "")}
				if r.IntN(2) == 0 {
					w.span = span(string(rune('a'+r.IntN(3))), string(rune('d'+r.IntN(3))))
				}
				now := m.rows.Revision()
				start := int64(0)
				w.from = now + 1
				if r.IntN(2) == 0 {
					start = 1 + r.Int64N(now+5)
					w.from = start
				}
				w.id = s.mustWatch(t, Request{Span: w.span, StartRevision: start})
				watches = append(watches, w)
			}
		case 1, 2, 3:
			take(streams[r.IntN(len(streams))])
		case 4:
			a, b := key(), key()
			if a != b {
				m.txnPuts(a, b)
				rev := m.rows.Revision()
				history = append(history, fmt.Sprintf("%d %s", rev, a), fmt.Sprintf("%d %s", rev, b))
			}
		default:
			k := key()
			history = append(history, fmt.Sprintf("%d %s", m.put(k, "v"), k))
		}
	}
	for _, s := range streams {
		for take(s) {
		}
	}
	for i, w := range watches {
		var expect []string
		for _, line := range history {
			var rev int64
			var k string
			if _, err := fmt.Sscanf(line, "%d %s", &rev, &k); err != nil {
				t.Fatal(err)
			}
			if rev >= w.from && w.span.Contains([]byte(k)) {
				expect = append(expect, line)
			}
		}
		if fmt.Sprint(w.got) != fmt.Sprint(expect) {
			t.Fatalf("watch %d over %q from %d:\ngot  %v\nwant %v", i, w.span, w.from, w.got, expect)
		}
	}
}

// TestWatchConcurrently: writers, watchers that come and go, and slow readers at the same time.
func TestWatchConcurrently(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.StreamBytes = 4000 })
	const writes = 400
	base := m.rows.Revision()
	var waits []func() error
	for r := range 4 {
		waits = append(waits, later(t, func() error {
			s := m.hub.NewStream(policy.Principal{})
			defer s.Close()
			head := m.rows.Revision()
			id, err := s.Watch(Request{Span: span("w", "x"), StartRevision: head + 1})
			if err != nil {
				return err
			}
			other, err := s.Watch(Request{Span: span("w", "x")})
			if err != nil {
				return err
			}
			for next, n := head+1, 0; next <= base+writes; n++ {
				msg, err := s.Recv(t.Context())
				if err != nil {
					return err
				}
				if msg.ID != id {
					if n%3 == r%3 && s.Cancel(other) {
						if other, err = s.Watch(Request{Span: span("w", "x")}); err != nil {
							return err
						}
					}
					continue
				}
				for _, e := range msg.Events {
					if e.KV.ModRevision != next {
						return fmt.Errorf("revision %d, want %d", e.KV.ModRevision, next)
					}
					next++
				}
			}
			return nil
		}))
	}
	for w := range 2 {
		waits = append(waits, later(t, func() error {
			for i := range writes / 2 {
				err := m.write(func(x *mvcc.Writer) error {
					_, err := x.Put(fmt.Appendf(nil, "w%d.%d", w, i%7), make([]byte, 200), mvcc.PutOptions{})
					return err
				})
				if err != nil {
					return err
				}
			}
			return nil
		}))
	}
	for _, wait := range waits {
		must(t, wait())
	}
}

func TestWatchPrevAndWire(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.put("a", "1")
	s := m.stream()
	first, second := s.mustWatch(t, Request{Span: span("a", "")}), s.mustWatch(t, Request{Span: span("a", "b")})
	m.put("a", "2")
	m.put("b", "0")
	m.del("a", "")
	x, y := s.recv(t), s.recv(t)
	if x.ID != first || y.ID != second || x.Events[0] != y.Events[0] {
		t.Fatal("watchers share the event")
	}
	var encoded atomic.Int32
	encode := func(e *Event, prev *mvcc.KV) []byte {
		encoded.Add(1)
		if prev == nil {
			return []byte("none")
		}
		return prev.Value
	}
	for _, msg := range []*Message{x, y} {
		for i, value := range []string{"1", "2"} {
			wire, err := msg.Events[i].Encoded(true, encode)
			must(t, err)
			if string(wire) != value {
				t.Fatalf("event %d: %s", i, wire)
			}
			wire, err = msg.Events[i].Encoded(false, encode)
			must(t, err)
			if string(wire) != "none" {
				t.Fatal("prev_kv was not asked for")
			}
		}
	}
	if encoded.Load() != 4 {
		t.Fatalf("%d encodings", encoded.Load())
	}
	m.put("a", "3")
	m.put("a", "4")
	z := s.recv(t)
	m.compact(6)
	if prev, err := z.Events[0].Prev(); err != nil || prev != nil {
		t.Fatal("a created key has no version before", prev, err)
	}
	m.put("a", "5")
	m.compact(m.rows.Revision())
	if prev, err := z.Events[1].Prev(); err != nil || prev != nil {
		t.Fatal("the version before is compacted", prev, err)
	}
}

func TestWatchProgressOnRequest(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.StreamBytes = 400 })
	s := m.stream()
	s.RequestProgress()
	s.nothing(t) // no watch, no answer
	a := s.mustWatch(t, Request{Span: span("a", "")})
	m.put("a", "1")
	s.RequestProgress()
	s.wantEvents(t, a, "+a@2")
	if msg := s.recv(t); msg.Kind != Progress || msg.ID != -1 || msg.Revision != 2 {
		t.Fatalf("%+v", msg)
	}
	s.nothing(t)

	// The answer waits until a lagging watch has caught up.
	for range 10 {
		m.put("b", "x")
	}
	b := s.mustWatch(t, Request{Span: span("b", ""), StartRevision: 3})
	s.RequestProgress()
	if msg := s.recv(t); msg.Kind != Events || msg.ID != b || len(msg.Events) != 10 {
		t.Fatalf("%+v", msg)
	}
	if msg := s.recv(t); msg.Kind != Progress || msg.Revision != 12 {
		t.Fatalf("%+v", msg)
	}

	// A watch falls behind after the answer was queued and before it is read: the answer waits again.
	m.put("a", "2")
	s.RequestProgress()
	s.mu.Lock()
	s.progressLocked()
	s.mu.Unlock()
	for range 5 {
		m.put("b", "y")
	}
	seen := int64(0)
	for {
		msg := s.recv(t)
		if msg.Kind == Progress {
			if msg.Revision < seen || msg.Revision > 18 || s.lag.Len() > 0 {
				t.Fatalf("%+v after %d", msg, seen)
			}
			break
		}
		seen = msg.Events[len(msg.Events)-1].KV.ModRevision
	}

	// None is sent while a watch starts in the future.
	s.mustWatch(t, Request{Span: span("c", ""), StartRevision: 100})
	s.RequestProgress()
	s.nothing(t)
}

// TestWatchProgressNeverGoesBack: the revision of a progress message is never below that of an event delivered before it: not if the
// event came while the message was queued, and not if Dispatch is still running for the event.
func TestWatchProgressNeverGoesBack(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	s := m.stream()
	a := s.mustWatch(t, Request{Span: span("a", "")})
	m.put("a", "1")
	s.RequestProgress()
	s.mu.Lock()
	s.progressLocked() // up to 2, behind the event of 2, which another one joins
	s.mu.Unlock()
	m.put("a", "2")
	s.wantEvents(t, a, "+a@2")
	if msg := s.recv(t); msg.Kind != Progress || msg.Revision != 2 {
		t.Fatalf("after an event of revision 2: %+v", msg)
	}
	s.wantEvents(t, a, "+a@3")

	m.put("a", "3")
	hub := m.hub
	hub.dispatched.Store(3) // Dispatch of 4 has not finished
	s.wantEvents(t, a, "+a@4")
	s.RequestProgress()
	s.nothing(t)
	hub.Dispatch(nil, 4)
	if msg := s.recv(t); msg.Kind != Progress || msg.Revision != 4 {
		t.Fatalf("after an event of revision 4: %+v", msg)
	}
}

func TestProgressIsSentAtTheNearestTick(t *testing.T) {
	t.Parallel()
	m := start(t, func(o *Options) { o.ProgressInterval = 100 * time.Millisecond })
	s := m.stream()
	s.mustWatch(t, Request{Span: span("q", ""), ProgressNotify: true})
	for range 3 {
		m.pass(40 * time.Millisecond)
		s.nothing(t)
		m.pass(59 * time.Millisecond)
		if msg := s.recv(t); msg.Kind != Progress {
			t.Fatalf("got %+v, want a progress notification", msg)
		}
	}
}

func TestWatchProgressByClock(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	s := m.stream()
	quiet := s.mustWatch(t, Request{Span: span("q", ""), ProgressNotify: true})
	busy := s.mustWatch(t, Request{Span: span("b", ""), ProgressNotify: true})
	s.mustWatch(t, Request{Span: span("b", "c")})
	s.mustWatch(t, Request{Span: span("f", ""), StartRevision: 50, ProgressNotify: true})
	m.put("b", "1")
	s.wantEvents(t, busy, "+b@2")
	s.recv(t)
	m.pass(50 * time.Second)
	s.nothing(t)
	m.pass(20 * time.Second) // one interval and its tenth
	if msg := s.recv(t); msg.Kind != Progress || msg.ID != quiet || msg.Revision != 2 {
		t.Fatalf("%+v", msg)
	}
	s.nothing(t)
	m.pass(70 * time.Second)
	ids := map[int64]bool{}
	for range 2 {
		msg := s.recv(t)
		if msg.Kind != Progress {
			t.Fatalf("%+v", msg)
		}
		ids[msg.ID] = true
	}
	if !ids[quiet] || !ids[busy] {
		t.Fatal(ids)
	}
	s.nothing(t)
	m.pass(10 * time.Minute)
	m.pass(10 * time.Minute) // unread notifications do not pile up
	s.recv(t)
	s.recv(t)
	s.nothing(t)
}
