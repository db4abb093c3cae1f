package watch

import (
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Subscription wakes a caller when any key in a set changes. The notification does not describe the
// change, so the caller must reread the keys.
type Subscription struct {
	hub       *Hub
	woken     chan struct{} // capacity 1
	notifiers []notifier
}

// Subscribe returns a subscription to changes to the keys in spans at revision from or later. A
// change that is published before Subscribe returns might not wake the caller, so the caller must
// read the keys after subscribing. The caller must close the subscription.
func (h *Hub) Subscribe(spans []storage.Span, from int64) Subscription {
	s := Subscription{hub: h, woken: make(chan struct{}, 1), notifiers: make([]notifier, len(spans))}
	h.subscriptions.Add(1)
	for i, span := range spans {
		s.notifiers[i] = notifier{span: span, from: from, woken: s.woken}
		h.subscribe(&s.notifiers[i])
	}
	return s
}

// Woken returns a channel that receives a value after a change. Several changes may be coalesced
// into one value.
func (s *Subscription) Woken() <-chan struct{} { return s.woken }

// Wake signals the Woken channel as if a key had changed.
func (s *Subscription) Wake() { wait.Signal(s.woken) }

// Close cancels the subscription.
func (s *Subscription) Close() {
	s.hub.subscriptions.Add(-1)
	for i := range s.notifiers {
		s.hub.unsubscribe(&s.notifiers[i])
	}
}

// notifier wakes a subscription when a key in its span changes at revision from or later. Notifiers
// for the same span form a linked list, so that adding or removing a notifier is cheap even if
// thousands wait for the same key.
type notifier struct {
	span       storage.Span
	from       int64
	woken      chan struct{} // capacity 1
	prev, next *notifier
}

// notifiers is a linked list with the newest notifier first.
type notifiers struct{ head *notifier }

func (l *notifiers) add(w *notifier) {
	w.prev, w.next = nil, l.head
	if l.head != nil {
		l.head.prev = w
	}
	l.head = w
}

func (l *notifiers) remove(w *notifier) {
	if w.prev != nil {
		w.prev.next = w.next
	} else {
		l.head = w.next
	}
	if w.next != nil {
		w.next.prev = w.prev
	}
	w.prev, w.next = nil, nil
}

// notify wakes the subscriptions that are waiting for revision.
func (l *notifiers) notify(revision int64) {
	for w := l.head; w != nil; w = w.next {
		if revision >= w.from {
			wait.Signal(w.woken)
		}
	}
}

// subscribe registers w so that Dispatch finds it.
func (h *Hub) subscribe(w *notifier) {
	if !w.span.SingleKey() {
		h.spans.Lock()
		h.spans.tree.subscribe(w)
		h.spans.Unlock()
		return
	}
	s := h.shard(w.span.Start)
	s.Lock()
	defer s.Unlock()
	l := s.notifiers[string(w.span.Start)]
	if l == nil {
		l = new(notifiers)
		s.notifiers[string(w.span.Start)] = l
	}
	l.add(w)
}

// unsubscribe unregisters w so that Dispatch no longer finds it.
func (h *Hub) unsubscribe(w *notifier) {
	if !w.span.SingleKey() {
		h.spans.Lock()
		h.spans.tree.unsubscribe(w)
		h.spans.Unlock()
		return
	}
	s := h.shard(w.span.Start)
	s.Lock()
	defer s.Unlock()
	if l := s.notifiers[string(w.span.Start)]; l != nil {
		if l.remove(w); l.head == nil {
			delete(s.notifiers, string(w.span.Start))
		}
	}
}
