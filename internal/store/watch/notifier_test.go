package watch

import (
	"fmt"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/storage"
)

// TestSubscription: a change of a subscribed key wakes the subscription once. Other keys and older changes never do.
func TestSubscription(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	s := m.hub.Subscribe([]storage.Span{span("a", ""), span("d/", "d0")}, 4)
	defer s.Close()
	for i, key := range []string{"a", "d/x", "a", "b", "d/x", "d", "a"} { // revisions 2 to 8
		m.put(key, "v")
		woken := len(s.Woken()) > 0
		if want := i+2 >= 4 && key != "b" && key != "d"; woken != want {
			t.Errorf("revision %d, %s: woken %v, want %v", i+2, key, woken, want)
		}
		if woken {
			<-s.Woken()
		}
	}
	m.txnPuts("a", "d/x")
	m.put("a", "v")
	s.Wake()
	<-s.Woken()
	if len(s.Woken()) != 0 {
		t.Error("one wake-up for all that came since the last one")
	}
}

// TestSubscriptionsLeaveNothing: a caller that reads after subscribing misses no write, and closed subscriptions leave no memory behind.
func TestSubscriptionsLeaveNothing(t *testing.T) {
	t.Parallel()
	const writes, readers = 300, 6
	m := start(t, nil)
	seen := make(chan struct{}, readers)
	var waits []func() error
	for i := range readers {
		spans := []storage.Span{span("a", "")}
		if i%2 == 1 {
			spans = []storage.Span{span("a", "b"), span("x", "")}
		}
		waits = append(waits, later(t, func() error {
			for have := int64(1); have <= writes; seen <- struct{}{} {
				s := m.hub.Subscribe(spans, have+1)
				for m.rows.Revision() <= have {
					select {
					case <-s.Woken():
					case <-time.After(30 * time.Second):
						return fmt.Errorf("nobody was told of what follows revision %d", have)
					}
				}
				have++
				s.Close()
			}
			return nil
		}))
	}
	for range writes {
		m.put("a", "v")
		for range readers {
			select {
			case <-seen:
			case <-time.After(30 * time.Second):
				t.Fatal("some were not woken")
			}
		}
	}
	for _, wait := range waits {
		must(t, wait())
	}
	if n := m.hub.Counters(); n != (Counters{}) || m.hub.spans.tree.root != nil {
		t.Fatalf("something is left: %+v", n)
	}
	for i := range m.hub.shards {
		if len(m.hub.shards[i].notifiers) != 0 {
			t.Fatal("a notifier is left")
		}
	}
}
