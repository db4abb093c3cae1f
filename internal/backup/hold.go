package backup

import (
	"io"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/store/replica"
)

// scheduleHolder is the holder of the log for scheduled backups.
type scheduleHolder struct{}

// holdLog retains the log entries after index for the next incremental backup. An index of 0
// releases them.
func (s *Service) holdLog(index uint64) {
	s.o.Replica.Hold(scheduleHolder{}, replica.Hold{After: index})
}

const (
	// standbySilence is how long the log is held for a standby that receives nothing. The hold
	// outlasts a connection that fails while entries are being sent, as happens if the standby needs
	// long to install a full copy.
	standbySilence = 5 * time.Minute

	// Entries that were sent may still be in the network's buffers, and are lost with the connection.
	// A standby's hold therefore trails the stream by one to two steps of this size or duration.
	trailBytes = 16 << 20
	trailTime  = time.Minute
)

// standbyHolder identifies a standby across connections.
type standbyHolder struct{ name, recipient string }

// standbyHold is the stream to a standby. It holds the log for as long as writes succeed.
type standbyHold struct {
	io.Writer
	s      *Service
	holder standbyHolder
	hold   replica.Hold
	sent   int64
	copied byteCount // the full copy before compression, because the log is not compressed
	// caughtUp means that all applied entries have been sent.
	caughtUp bool

	next     uint64 // the position of the hold after the current step
	stepSent int64
	stepAt   time.Time
}

// begin holds the entries after index.
func (h *standbyHold) begin(index uint64) {
	h.hold.After, h.hold.For = index, standbySilence
	h.next, h.stepSent, h.stepAt = index, h.sent, h.s.o.Now()
	h.s.o.Replica.Hold(h.holder, h.hold)
}

// advance records that the entries up to index have been sent.
func (h *standbyHold) advance(index uint64) {
	if now := h.s.o.Now(); h.sent-h.stepSent >= trailBytes || now.Sub(h.stepAt) >= trailTime {
		h.hold.After = h.next
		h.next, h.stepSent, h.stepAt = index, h.sent, now
	}
}

// end releases the hold, unless the standby is behind and will continue on another connection. Such
// a connection may already exist, and repeats its hold with its next write.
func (h *standbyHold) end() {
	if h.caughtUp {
		h.s.o.Replica.Hold(h.holder, replica.Hold{})
	}
}

// Write implements io.Writer.
func (h *standbyHold) Write(b []byte) (int, error) {
	n, err := h.Writer.Write(b)
	if h.sent += int64(n); err == nil {
		h.hold.ExtraBytes = h.copied.Load()
		h.s.o.Replica.Hold(h.holder, h.hold)
	}
	return n, err
}

// byteCount counts the bytes that are written to it.
type byteCount struct{ atomic.Int64 }

// Write implements io.Writer.
func (c *byteCount) Write(b []byte) (int, error) {
	c.Add(int64(len(b)))
	return len(b), nil
}
