package backup

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync"
	"testing"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/store/replica"
)

// recordedHolds is a log that remembers the last hold.
type recordedHolds struct {
	Log
	last replica.Hold
}

func (l *recordedHolds) Hold(_ any, h replica.Hold) { l.last = h }

func TestHoldOfStandbyOutlastsConnectionWhileBehind(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	holds := &recordedHolds{Log: l.o.Replica}
	l.o.Replica = holds
	identity, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	copied := l.log.Status().Applied
	var stream bytes.Buffer
	broken := errors.New("the connection timed out")
	err = l.Follow(t.Context(), l.o.System, FollowRequest{Standby: "dr", Recipient: identity.Recipient().String()}, notifyingWriter{&stream, sync.OnceFunc(func() { l.append(1) })}, func() error { return broken })
	if h := holds.last; !errors.Is(err, broken) || h.After != copied || h.For != standbySilence || h.ExtraBytes == 0 {
		t.Errorf("got %+v after %v, want a hold after entry %d that expires and allows for the full copy", h, err, copied)
	}
	ctx, disconnect := context.WithCancel(t.Context())
	err = l.Follow(ctx, l.o.System, FollowRequest{Standby: "dr", Recipient: identity.Recipient().String()}, notifyingWriter{&stream, sync.OnceFunc(func() { l.append(1) })}, func() error { disconnect(); return nil })
	if holds.last != (replica.Hold{}) {
		t.Errorf("got %+v after %v, want no hold for a standby that had caught up", holds.last, err)
	}
}

func TestHoldOfStandbyOutlastsFailureAfterFullCopy(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	holds := &recordedHolds{Log: l.o.Replica}
	l.o.Replica = holds
	h := &standbyHold{Writer: io.Discard, s: l.Service}
	h.begin(10)
	h.copied.Write(make([]byte, 1000))
	h.Write(make([]byte, 100)) // compressed
	if h.end(); holds.last.After != 10 || holds.last.ExtraBytes != 1000 {
		t.Errorf("got %+v, want a hold after entry 10 that allows for 1000 bytes", holds.last)
	}
}

// notifyingWriter calls a function before each write.
type notifyingWriter struct {
	*bytes.Buffer
	notify func()
}

func (w notifyingWriter) Write(b []byte) (int, error) {
	w.notify()
	return w.Buffer.Write(b)
}

func TestHoldOfStandbyTrailsTheStream(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	h := &standbyHold{s: l.Service}
	h.begin(10)
	for i, want := range []uint64{10, 20, 30} {
		if i%2 == 0 {
			h.sent += trailBytes
		} else {
			l.pass(trailTime)
		}
		h.advance(uint64(20 + 10*i))
		if h.advance(uint64(25 + 10*i)); h.hold.After != want {
			t.Errorf("after step %d, the hold is at entry %d, want %d", i+1, h.hold.After, want)
		}
	}
}
