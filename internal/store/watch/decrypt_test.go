package watch

import (
	"bytes"
	"errors"
	"testing"

	"holdfast.dev/holdfast/internal/store/mvcc"
)

// TestDecryptedValues: watchers receive plain text, each value is decrypted once for all of them, and the queue counts the stored size.
// A watch with a value that cannot be decrypted is canceled with the reason; the others go on.
func TestDecryptedValues(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	unreadable := errors.New("no key for it")
	opened := 0
	m.opener = func(kv *mvcc.KV) ([]byte, error) {
		opened++
		plain, ok := bytes.CutPrefix(kv.Value, []byte("sealed:"))
		if !ok {
			return nil, unreadable
		}
		return plain, nil
	}
	one, two := m.stream(), m.stream()
	for _, s := range []*Stream{one, two} {
		s.mustWatch(t, Request{Span: span("a", "b"), PrevKV: true})
		s.mustWatch(t, Request{Span: span("x", ""), ID: 9})
	}
	m.put("a", "sealed:1")
	m.put("a", "sealed:2")
	for _, s := range []*Stream{one, two} {
		msg := s.recv(t)
		if len(msg.Events) != 2 || string(msg.Events[0].KV.Value) != "1" || string(msg.Events[1].KV.Value) != "2" || s.buffered != 0 {
			t.Fatalf("%+v, %d bytes left", msg, s.buffered)
		}
		if prev, err := msg.Events[1].Prev(); err != nil || string(prev.Value) != "1" {
			t.Fatalf("%+v %v", prev, err)
		}
	}
	if opened != 3 { // two events, and the version before the second one
		t.Errorf("opened %d times", opened)
	}
	m.put("a", "damaged")
	m.put("x", "sealed:3")
	msg := one.recv(t)
	if msg.Kind != Canceled || msg.ID != 0 || !errors.Is(msg.Reason, unreadable) || one.Cancel(0) {
		t.Fatalf("%+v", msg)
	}
	if msg = one.recv(t); msg.ID != 9 || string(msg.Events[0].KV.Value) != "3" {
		t.Errorf("%+v", msg)
	}
}
