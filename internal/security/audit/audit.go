// Package audit implements each member's append-only audit log. The log records denied requests,
// logins, and changes to permissions, keys and members. The log can optionally record reads and
// writes of keys.
//
// The package writes events in order to a chain of sealed streams, notifies the caller when an
// event is durable, and rotates the files. The package also reads and verifies the log, even while
// the log is being written, and formats events as signed lines for export. Package core decides
// what is audited, and package auditexport sends events to other hosts.
//
// Events are numbered consecutively, even across restarts. Rotation removes only the oldest events,
// so any other gap indicates tampering. An event never contains a value written by a user, but it
// may contain user names, role names and, if configured, keys. Events that overflow the buffer are
// counted, and the count is logged as an event. When Commit returns nil, the event is on disk. If
// the log cannot be written, Commit returns an error and the caller denies the operation.
//
// Refusals are rate-limited and summarized, and have their own space, so they never cause the
// removal of other events.
//
// Each Record runs one writer goroutine, which Close waits for. Record.mu is a leaf lock.
//
// The files are named DIR/<number>.audit, where number has 16 hexadecimal digits. Each file is a
// sealed stream (docs/formats/sealed-stream.md) that refers to the previous file. A frame consists
// of a version byte followed by one newline-terminated JSON object per event.
package audit

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/seal"
)

// Default sizes in bytes, used for the Options fields that are 0.
const (
	DefaultSegmentBytes = 8 << 20
	DefaultKeepBytes    = 256 << 20
	DefaultMaxBytes     = 1 << 30
	DefaultRefusalBytes = 64 << 20
)

const (
	frameVersion      = 1
	suffix            = ".audit"
	preallocate       = 256 << 10
	maxBufferedEvents = 8192 // events
	retryAfter        = 5 * time.Second
	keepFiles         = 3 // number of newest files that are never removed
)

// ErrClosed is returned by Commit after Close.
var ErrClosed = fault.New(fault.Unavailable, "the audit log is closed")

// Event is an entry in the audit log.
type Event struct {
	Seq         uint64    `json:"seq"` // sequence number, assigned on write
	Time        time.Time `json:"time"`
	Action      string    `json:"action"`            // the requested action; values are stable across releases
	Who         string    `json:"who,omitempty"`     // the principal
	User        string    `json:"user,omitempty"`    // the user that the principal acted as
	Token       string    `json:"token,omitempty"`   // accessor ID of the principal's ACL token; never the secret
	Certificate string    `json:"cert,omitempty"`    // issuer/serial of the principal's certificate
	Subject     string    `json:"subject,omitempty"` // the user, role, member, certificate or key that the event is about
	Outcome     string    `json:"outcome"`           // "asked", "done", or the reason for the denial

	Source   Source `json:"-"` // for refusals only; not stored
	reserved int64  // space that the refusalLimiter has reserved for the event
}

// Options configures an audit log. FS, Dir, Ring and Now are required.
type Options struct {
	FS     vfs.FS
	Dir    string // created if missing; must be under the keyring's directory
	Ring   *seal.Keyring
	Now    func() time.Time
	Logger *slog.Logger

	Member, Name string // member ID and name, included in exported lines

	SegmentBytes int64 // file size at which the log is rotated
	KeepBytes    int64 // total size above which the oldest files are removed
	MaxBytes     int64 // like KeepBytes, but for files that a subscriber has not read yet
	RefusalBytes int64 // total size of refusals, which does not count toward the other sizes

	// Subscribers lists the readers whose positions persist across restarts. See Mark.
	Subscribers []string
}

// Record is an open audit log. It is safe for concurrent use.
type Record struct {
	o      Options
	signer *signer
	wake   chan struct{} // capacity 1
	closed chan struct{}

	mu       sync.Mutex
	buffer   []Event
	waiting  []chan error // one channel per Commit whose event is in buffer
	lost     lost
	refusals refusalLimiter
	err      error // result of the last write
	closing  bool
	marks    map[string]Mark  // read positions by subscriber
	size     int64            // added to the length of the newest file, gives the total size without refusals
	tail     seal.PrevSegment // end of the durable part of the newest file
	last     uint64           // sequence number of the last durable event
	grown    chan struct{}    // closed when tail changes; nil if there are no waiters

	// The fields below are used only by the writer.
	w       *seal.StreamWriter
	seq     uint64 // sequence number of the next event
	retryAt time.Time
	refused map[uint64]int64 // bytes of refusals, by file number
}

// Open verifies the newest file of the audit log and starts a new file. It returns an error if the
// log is corrupt.
func Open(o Options) (*Record, error) {
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.SegmentBytes == 0 {
		o.SegmentBytes = DefaultSegmentBytes
	}
	if o.KeepBytes == 0 {
		o.KeepBytes = DefaultKeepBytes
	}
	if err := seal.MakeDir(o.FS, o.Dir); err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	if o.MaxBytes == 0 {
		o.MaxBytes = max(DefaultMaxBytes, o.KeepBytes)
	}
	o.FS = o.Ring.Guard(o.FS)
	r := &Record{o: o, wake: make(chan struct{}, 1), closed: make(chan struct{}), marks: readMarks(o), refused: map[uint64]int64{}}
	r.refusals.Limit = cmp.Or(o.RefusalBytes, DefaultRefusalBytes)
	var err error
	if r.signer, err = openSigner(o); err == nil {
		err = r.startSegment()
	}
	if errors.Is(err, syscall.EMFILE) { // the log is intact
		return nil, fmt.Errorf("audit: %w", err)
	}
	if err != nil {
		return nil, fmt.Errorf("audit: cannot append to the audit log in %s (move the directory aside to start a new log): %w", o.Dir, err)
	}
	go r.run()
	return r, nil
}

// Note queues an event to be written asynchronously. If the queue is full, the event is dropped and
// counted as lost. An event whose outcome is neither "asked" nor "done" is a refusal, and may only be
// counted in a summary; see Source.
func (r *Record) Note(e Event) {
	r.mu.Lock()
	if r.closing {
		r.mu.Unlock()
		return
	}
	switch e = r.stamp(e); {
	case e.isRefusal() && !r.refusals.admit(&e, r.o.Now()):
		r.mu.Unlock()
		return
	case len(r.buffer) >= maxBufferedEvents:
		r.lost.overflowed++
		r.refusals.reserved -= e.reserved
	default:
		r.buffer = append(r.buffer, e)
	}
	r.mu.Unlock()
	r.wakeWriter()
}

// Commit writes an event and returns when it is durable.
func (r *Record) Commit(e Event) error {
	done := make(chan error, 1)
	r.mu.Lock()
	if r.closing {
		r.mu.Unlock()
		return ErrClosed
	}
	r.buffer = append(r.buffer, r.stamp(e))
	r.waiting = append(r.waiting, done)
	r.mu.Unlock()
	r.wakeWriter()
	return <-done
}

func (r *Record) stamp(e Event) Event {
	if e.Time.IsZero() {
		e.Time = r.o.Now()
	}
	e.Time = e.Time.UTC().Round(0)
	return e
}

// Err returns the error from the last write, or nil if that write succeeded.
func (r *Record) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closing {
		return ErrClosed
	}
	return r.err
}

// Close flushes pending events and closes the audit log.
func (r *Record) Close() error {
	r.mu.Lock()
	first := !r.closing
	if first {
		r.sweepLocked(true)
	}
	r.closing = true
	r.mu.Unlock()
	r.wakeWriter()
	<-r.closed
	if !first {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

func (r *Record) wakeWriter() { wait.Signal(r.wake) }

// lost counts dropped events. The counts are written to the audit log as soon as possible.
type lost struct {
	overflowed uint64 // the buffer was full
	unwritten  uint64 // the write failed
}

// batch is a group of events that are written as one frame.
type batch struct {
	events        []Event
	waiting       []chan error
	lostOnFailure lost // events lost if the write fails: the batch's own plus earlier losses that it reports
	last          bool // final batch before Close
}

// run is the writer goroutine. The goroutine writes all pending events as one frame, syncs once,
// and passes the result to the callers of Commit.
func (r *Record) run() {
	defer close(r.closed)
	sweeps := time.NewTicker(sweepEvery)
	defer sweeps.Stop()
	for {
		select {
		case <-r.wake:
		case <-sweeps.C:
			r.sweep()
		}
		if r.w != nil && r.w.Outdated() {
			r.rotate()
		}
		for {
			b := r.take()
			if len(b.events) > 0 {
				err := r.write(b)
				r.mu.Lock()
				r.err = err
				if err != nil {
					r.lost.overflowed += b.lostOnFailure.overflowed
					r.lost.unwritten += b.lostOnFailure.unwritten
				}
				r.mu.Unlock()
				for _, done := range b.waiting {
					done <- err
				}
			}
			if b.last {
				r.finish()
				return
			}
			if len(b.events) == 0 {
				break
			}
		}
	}
}

func (r *Record) take() (b batch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	b.events, b.waiting, b.last = r.buffer, r.waiting, r.closing
	r.buffer, r.waiting = nil, nil
	if len(b.events) == 0 && !b.last {
		return b // no caller is waiting, so do not retry yet
	}
	b.lostOnFailure = lost{r.lost.overflowed, r.lost.unwritten + uint64(len(b.events))}
	reportLost := func(n uint64, at int, why string) {
		if n > 0 {
			b.events = slices.Insert(b.events, at, r.stamp(Event{Action: "audit events lost", Subject: strconv.FormatUint(n, 10), Outcome: why}))
		}
	}
	reportLost(r.lost.unwritten, 0, "they could not be written")
	reportLost(r.lost.overflowed, len(b.events), "the buffer was full")
	r.lost = lost{}
	return b
}

func (r *Record) finish() {
	var err error
	if r.w != nil {
		err = r.w.Close()
		r.w = nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.err = errors.Join(r.err, err)
	r.wakeReaders()
}

// write appends one frame. After a failure, the current file is abandoned. A new file is created
// after retryAfter, or immediately for the final batch.
func (r *Record) write(b batch) error {
	refused, err := r.append(b)
	r.settle(b.events, refused)
	if err != nil {
		return err
	}
	r.seq += uint64(len(b.events))
	r.publish()
	file := r.w.End().Segment
	if r.refused[file] += refused; r.w.Size()-r.refused[file] >= r.o.SegmentBytes {
		r.rotate()
	}
	return nil
}

// append makes the events of b durable, and returns the space that its refusals occupy.
func (r *Record) append(b batch) (refused int64, _ error) {
	if r.w == nil {
		now := r.o.Now()
		if now.Before(r.retryAt) && !b.last {
			return 0, r.err // only the writer goroutine modifies r.err
		}
		r.retryAt = now.Add(retryAfter)
		if err := r.startSegment(); err != nil {
			return 0, fmt.Errorf("audit: %w", err)
		}
	}
	payload, err := encode(b.events, r.seq)
	if err == nil {
		_, err = r.w.Append(payload)
	}
	if err == nil {
		err = r.w.Sync()
	}
	if err != nil {
		r.o.Logger.Error("failed to write the audit log", "error", err)
		if cerr := r.w.Close(); cerr != nil {
			r.o.Logger.Warn("failed to close an audit log file", "error", cerr)
		}
		r.w, r.retryAt = nil, r.o.Now().Add(retryAfter)
		return 0, fmt.Errorf("audit: %w", err)
	}
	return refusalBytes(b.events, payload), nil
}

// rotate creates the next file. If that fails, the next write tries again.
func (r *Record) rotate() {
	prev := r.w.End()
	if err := r.w.Close(); err != nil {
		r.o.Logger.Warn("failed to close an audit log file", "error", err)
	}
	r.w = nil
	if err := r.create(prev); err != nil {
		r.o.Logger.Error("failed to create the next audit log file", "error", err)
		return
	}
	r.prune()
}

func (r *Record) create(prev seal.PrevSegment) error {
	number := prev.Segment + 1
	o := seal.StreamOptions{Segment: number, Prev: prev, Preallocate: preallocate, Context: refusalContext(r.refused[prev.Segment])}
	w, err := seal.CreateStream(r.o.FS, r.o.Ring, r.path(number), o)
	if err != nil {
		return err
	}
	r.w, r.refused[number] = w, 0
	r.publish()
	return nil
}

// publish makes the durable end of the log visible to readers and wakes them.
func (r *Record) publish() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.tail, r.last = r.w.End(), r.seq-1
	r.wakeReaders()
}

func (r *Record) wakeReaders() {
	if r.grown != nil {
		close(r.grown)
		r.grown = nil
	}
}

func (r *Record) path(number uint64) string {
	return r.o.FS.PathJoin(r.o.Dir, fmt.Sprintf("%016x%s", number, suffix))
}

// startSegment finds the end of the log and creates the next file.
func (r *Record) startSegment() error {
	paths, err := list(r.o.FS, r.o.Dir)
	if err != nil {
		return err
	}
	prev, seq, err := r.findEnd(paths)
	if err != nil {
		return err
	}
	r.seq = seq
	if err := r.create(prev); err != nil {
		return err
	}
	r.prune()
	return nil
}

// findEnd returns the end of the log and the next sequence number. A file that contains no frames
// after a crash is removed. After restarts, the newest files may contain no events, in which case
// the sequence number comes from an earlier file.
func (r *Record) findEnd(paths []string) (prev seal.PrevSegment, seq uint64, err error) {
	for n := 1; ; n *= 2 {
		prev, seq, err = r.findEndIn(paths[max(0, len(paths)-n):])
		if err != nil || seq > 0 || n >= len(paths) {
			return prev, max(seq, 1), err
		}
		if paths, err = list(r.o.FS, r.o.Dir); err != nil {
			return prev, 0, err
		}
	}
}

// findEndIn is like findEnd, but reads only the given files. seq is 0 if the files contain no
// events.
func (r *Record) findEndIn(paths []string) (prev seal.PrevSegment, seq uint64, err error) {
	readers, stale, err := seal.OpenChain(r.o.FS, r.o.Ring, paths)
	if err != nil {
		return prev, 0, err
	}
	defer func() {
		for _, s := range readers {
			err = errors.Join(err, s.Close())
		}
	}()
	if stale != "" {
		if err := r.o.FS.Remove(stale); err != nil {
			return prev, 0, err
		}
	}
	for _, s := range readers {
		last, refused, err := scanFile(s)
		if err != nil {
			return prev, 0, err
		}
		if r.refused[s.Segment()] = refused; last != 0 {
			seq = last + 1
		}
		if prev, err = s.End(); err != nil {
			return prev, 0, err
		}
	}
	if n := len(readers); n > 0 {
		err = readers[n-1].MakeDurable(r.o.FS) // the next file will record where this file ends
	}
	return prev, seq, err
}

// numberOf returns the segment number of a path returned by list.
func numberOf(path string) uint64 {
	name := path[len(path)-len(suffix)-16:]
	n, _ := strconv.ParseUint(name[:16], 16, 64) // already validated by list
	return n
}

// list returns the paths of the audit log files in dir, oldest first.
func list(fs vfs.FS, dir string) ([]string, error) {
	names, err := fs.List(dir)
	if err != nil {
		return nil, err
	}
	var paths []string
	for _, name := range names {
		stem, ok := strings.CutSuffix(name, suffix)
		if _, err := strconv.ParseUint(stem, 16, 64); ok && err == nil && len(stem) == 16 {
			paths = append(paths, fs.PathJoin(dir, name))
		}
	}
	slices.Sort(paths)
	return paths, nil
}
