package core

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// history reads a copy of the store as etcd's file has it. during runs while the copy is open.
func (m *member) history(during func()) ([]string, error) {
	var lines []string
	err := m.Copies.CopyStore(m.ctx, m.anon, func(ctx context.Context, s *state.StoreCopy) error {
		if during != nil {
			during()
		}
		total := 0
		err := s.Sizes(ctx, func(v *mvcc.Change) int { return len(v.Value) }, func(_ *mvcc.Change, size int) error { total += size; return nil })
		if err != nil {
			return err
		}
		err = s.Changes(ctx, func(v *mvcc.Change) error {
			total -= len(v.Value)
			lines = append(lines, fmt.Sprintf("%d %s=%s", v.ModRevision, v.Key, v.Value))
			return nil
		})
		if err == nil && total != 0 {
			err = fmt.Errorf("sizes and values differ by %d bytes", total)
		}
		return err
	})
	return lines, err
}

// TestCopyStoreInPlainText: values are as clients read them, with the configuration of the same moment.
func TestCopyStoreInPlainText(t *testing.T) {
	t.Parallel()
	m := startEncrypting(t, nil)
	m.put(sec1, "plain")
	m.declare("gcm:key1", "identity")
	m.put(sec1, "one")
	m.declare("gcm:key2", "gcm:key1", "identity")
	m.put(sec2, "two")
	want := []string{"2 " + sec1 + "=plain", "3 " + sec1 + "=one", "4 " + sec2 + "=two"}
	// What happens after the moment of the copy does not show: neither a write nor another configuration.
	got, err := m.history(func() { m.put(sec2, "later"); m.declare("box:key1", "identity") })
	if must(t, err); !slices.Equal(got, want) {
		t.Errorf("%q", got)
	}
	// What clients cannot read is no backup either, and the error says what to do.
	_, err = m.history(nil)
	if f := fault.From(err); f.Kind != fault.Corrupt || !strings.Contains(f.Hint, sec1) || !strings.Contains(f.Hint, "compact") {
		t.Errorf("without the key: %+v", f)
	}
	m.declare()
	if _, err := m.history(nil); fault.From(err).Kind != fault.Corrupt {
		t.Errorf("without a configuration: %v", err)
	}
}

// TestCopyStoreHoldsOnlyTheStore: rows of the other spaces are nowhere in it.
func TestCopyStoreHoldsOnlyTheStore(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.put("k", "v")
	for _, space := range []mvcc.SpaceID{mvcc.SpaceCA, mvcc.SpaceSystem} {
		_, err := m.Put(m.ctx, m.system, &state.Put{Space: space, Key: []byte("k"), Value: []byte("of another space")})
		must(t, err)
	}
	m.discover(kvSet("k", "a pair of Consul's"), nodeSet("n", "10.0.0.1"))
	got, err := m.history(nil)
	if must(t, err); !slices.Equal(got, []string{"2 k=v"}) {
		t.Errorf("%q", got)
	}
}

// TestCopyStoreLetsGo: a state that is to be replaced does not wait for who reads it.
func TestCopyStoreLetsGo(t *testing.T) {
	t.Parallel()
	ahead, m := start(t, nil), start(t, nil)
	ahead.put("a", "1")
	snap, err := ahead.Snapshot()
	must(t, err)
	var stream bytes.Buffer
	_, err = snap.WriteTo(&stream)
	must(t, errors.Join(err, snap.Close()))
	staged, err := m.Stage("next", &stream)
	must(t, err)
	reading := make(chan struct{})
	copied := later(t, func() error {
		return m.Copies.CopyStore(m.ctx, m.anon, func(ctx context.Context, _ *state.StoreCopy) error {
			close(reading)
			<-ctx.Done()
			return context.Cause(ctx)
		})
	})
	<-reading
	must(t, staged.Install())
	want(t, copied(), errReplaced)
	got, err := m.history(nil)
	if must(t, err); !slices.Equal(got, []string{"2 a=1"}) {
		t.Errorf("afterwards: %q", got)
	}
}

// TestCopyStoreWithoutQuorum: as in etcd the member gives what it has. With one, nothing that was acknowledged is missing.
func TestCopyStoreWithoutQuorum(t *testing.T) {
	t.Parallel()
	m := start(t, nil)
	m.put("a", "1")
	m.behind(func() { m.put("a", "2") }) // applied while the member asks how far it has to be
	got, err := m.history(nil)
	if must(t, err); len(got) != 2 {
		t.Errorf("with a quorum: %q", got)
	}
	m.loop.set(func() { m.loop.status.Leader, m.loop.status.Self = 0, false })
	got, err = m.history(nil)
	if must(t, err); len(got) != 2 {
		t.Errorf("without a leader: %q", got)
	}
	m.loop.set(func() { m.loop.status.Leader, m.loop.readErr = 9, ErrTimeout })
	got, err = m.history(nil)
	if must(t, err); len(got) != 2 {
		t.Errorf("without an answer of the leader: %q", got)
	}
}
