package watch

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// TestMessagesAreBounded: a message has one revision or is small, no revision is split, and a client can resume after the revision of any
// message. The deletions are large only by their replaced versions.
func TestMessagesAreBounded(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"queue", "full queue", "history", "encrypted"} {
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			m := start(t, func(o *Options) {
				if source == "full queue" {
					o.StreamBytes = 1 << 20
				}
			})
			if source == "encrypted" {
				m.set(func() { m.opener = func(kv *mvcc.KV) ([]byte, error) { return kv.Value, nil } })
			}
			s := m.hub.NewStream(policy.NewAnonymous())
			defer s.Close()
			watch := func() {
				_, err := s.Watch(Request{Span: span("a", "∞"), StartRevision: 2, PrevKV: true})
				must(t, err)
			}
			if source != "history" {
				watch()
			}
			for i := range 30 {
				m.put(fmt.Sprintf("k%02d", i), strings.Repeat("v", 60<<10))
			}
			for i := range 20 {
				m.del(fmt.Sprintf("k%02d", i), "")
			}
			m.del("k", "l") // one revision above the limit
			last := m.put("z", "")
			if source == "history" {
				watch()
			}
			s.RequestProgress()

			events, joined := 0, 0
			for served := int64(1); served < last; {
				msg, err := s.Recv(t.Context())
				must(t, err)
				if msg.Kind != Events {
					t.Fatalf("after revision %d of %d: %+v", served, last, msg)
				}
				first, end := msg.Events[0].KV.ModRevision, msg.Events[len(msg.Events)-1].KV.ModRevision
				if first != served+1 || msg.Revision != end {
					t.Fatalf("after revision %d: revisions %d to %d in a message of revision %d", served, first, end, msg.Revision)
				}
				if size := valueBytes(t, msg.Events); first < end && size > messageBytes {
					t.Errorf("revisions %d to %d are joined into %d bytes", first, end, size)
				}
				served, events, joined = end, events+len(msg.Events), max(joined, int(end-first)+1)
			}
			want := 4
			if source == "history" {
				want = 1 // each revision fills a step
			}
			if events != 61 || joined != want {
				t.Errorf("%d events, at most %d revisions in a message; want 61 and %d", events, joined, want)
			}
			if msg, err := s.Recv(t.Context()); err != nil || msg.Kind != Progress || msg.Revision != last {
				t.Errorf("after the events: %+v, %v", msg, err)
			}
		})
	}
}

func valueBytes(t *testing.T, events []*Event) (n int) {
	t.Helper()
	for _, e := range events {
		prev, err := e.Prev()
		must(t, err)
		if n += len(e.KV.Value); prev != nil {
			n += len(prev.Value)
		}
	}
	return n
}

// TestBacklogEndsWithItsWatch: events that were taken from the queue but did not fit into a message are not delivered to a watch that
// was canceled or has lost its permission.
func TestBacklogEndsWithItsWatch(t *testing.T) {
	t.Parallel()
	for _, revoked := range []bool{false, true} {
		m := start(t, nil)
		s := m.hub.NewStream(policy.NewAnonymous())
		defer s.Close()
		id, err := s.Watch(Request{Span: span("k", "")})
		must(t, err)
		other, err := s.Watch(Request{Span: span("other", "")})
		must(t, err)
		for range 3 {
			m.put("k", strings.Repeat("v", messageBytes))
		}
		if msg, err := s.Recv(t.Context()); err != nil || describe(msg.Events) != "+k@2 " {
			t.Fatalf("the first message: %+v, %v", msg, err)
		}
		var expected []Kind
		if revoked {
			m.set(func() {
				m.refuse = func(s storage.Span) error {
					if s.Contains([]byte("k")) {
						return fault.New(fault.Invalid, "refused")
					}
					return nil
				}
			})
			m.hub.Recheck()
			expected = []Kind{Canceled}
		} else {
			s.Cancel(id)
		}
		m.put("other", "")
		var got []Kind
		for done := false; !done || len(got) < len(expected); {
			msg, err := s.Recv(t.Context())
			must(t, err)
			if msg.ID == other {
				done = true
			} else {
				got = append(got, msg.Kind)
			}
		}
		if !slices.Equal(got, expected) {
			t.Errorf("revoked %t: messages of kinds %v, want %v", revoked, got, expected)
		}
	}
}

// TestProgressBetweenBusyWatches checks that a progress request is answered after at most one
// message per watch, although every watch gets a new event before each message is read.
func TestProgressBetweenBusyWatches(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	s := m.hub.NewStream(policy.NewAnonymous())
	defer s.Close()
	keys := []string{"a", "b", "c"}
	served := map[int64]int64{} // the last delivered revision, by watch
	for _, key := range keys {
		id, err := s.Watch(Request{Span: span(key, key+"0")})
		must(t, err)
		served[id] = m.rows.Revision()
	}
	for range 3 {
		s.RequestProgress()
		asked := m.rows.Revision()
		for n := 0; ; n++ {
			if n > len(keys) {
				t.Fatalf("no response after %d messages", n)
			}
			m.txnPuts(keys...)
			msg, err := s.Recv(t.Context())
			must(t, err)
			for _, e := range msg.Events {
				if served[msg.ID]++; e.KV.ModRevision != served[msg.ID] {
					t.Fatalf("watch %d got revision %d, want %d", msg.ID, e.KV.ModRevision, served[msg.ID])
				}
			}
			if msg.Kind != Progress {
				continue
			}
			for id, revision := range served {
				if msg.Revision != revision || revision < asked {
					t.Fatalf("asked at revision %d and told %d, but watch %d is at %d", asked, msg.Revision, id, revision)
				}
			}
			break
		}
	}
}

// TestSeparateRevisions checks that queued revisions get one message each, and that revisions from
// the history are still combined.
func TestSeparateRevisions(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	s := m.stream()
	live := s.mustWatch(t, Request{Span: span("a", "z"), Separate: true})
	m.put("a", "1")
	m.txnPuts("b", "c")
	m.put("d", "1")
	for _, want := range []string{"+a@2", "+b@3 +c@3", "+d@4"} {
		s.wantEvents(t, live, want)
	}
	late := s.mustWatch(t, Request{Span: span("a", "z"), StartRevision: 2, Separate: true})
	s.wantEvents(t, late, "+a@2 +b@3 +c@3 +d@4")
}
