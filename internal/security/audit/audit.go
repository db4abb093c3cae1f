// Package audit keeps each member's append-only record of refused requests, of changes to rights, keys and members, of logins, and, if the
// operator asks for it, of reads and writes of keys.
//
// Job: write events in order to a chain of sealed streams, tell the caller when an event is durable, rotate, read the record and verify its
// chain, also while it is written, and make signed lines of events for other hosts. Not its job: deciding what becomes an event (core
// does), sending events elsewhere (auditexport does).
//
// Invariants: events are numbered without a gap, over restarts too. If a number is missing, somebody has removed events, except at the
// beginning, which rotation removes. An event never contains a value that a user wrote; it may contain user names, role names and, if the
// operator asks for it, keys. Events that do not fit into the buffer are counted, and the count is itself an event. When Commit returns
// nil, the event is on disk. If the record cannot be written, Commit returns an error and its caller denies the operation.
//
// Goroutines: one writer per Record, which Close waits for. Lock order: Record.mu is a leaf.
//
// Files: DIR/<number>.audit, number as 16 hexadecimal digits, each a sealed stream (docs/formats/sealed-stream.md) that
// names the previous one. A frame is a version byte and then one JSON object per event, each followed by a newline.
package audit

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
)

// Sizes used when Options leaves them 0, in bytes.
const (
	DefaultSegmentBytes = 8 << 20
	DefaultKeepBytes    = 256 << 20
	DefaultMostBytes    = 1 << 30
)

const (
	frameVersion = 1
	suffix       = ".audit"
	preallocate  = 256 << 10
	mostBuffered = 8192 // events
	retryAfter   = 5 * time.Second
	keepFiles    = 3 // never removed
)

// ErrClosed is returned by Commit after Close.
var ErrClosed = fault.New(fault.Unavailable, "the audit record is closed")

// Event is one thing that happened.
type Event struct {
	Seq         uint64    `json:"seq"` // set by the record
	Time        time.Time `json:"time"`
	Action      string    `json:"action"`            // the requested action; these words never change
	Who         string    `json:"who,omitempty"`     // the principal
	User        string    `json:"user,omitempty"`    // the user as which it acted
	Certificate string    `json:"cert,omitempty"`    // issuer/serial of its certificate
	Subject     string    `json:"subject,omitempty"` // the user, role, member, certificate or key that the event is about
	Outcome     string    `json:"outcome"`           // asked, done, or the reason of the refusal
}

// Options configure a record. FS, Dir, Ring and Now are required.
type Options struct {
	FS     vfs.FS
	Dir    string // created if it does not exist; below the keyring's directory
	Ring   *seal.Keyring
	Now    func() time.Time
	Logger *slog.Logger

	Member, Name string // id and name of the member, for lines that go to other hosts

	SegmentBytes int64 // a file is closed when it is larger
	KeepBytes    int64 // the oldest files are removed while all of them are larger than this
	MostBytes    int64 // the same, for files that a subscriber has not read yet

	// Subscribers are the names of those who read the record over restarts: see Mark.
	Subscribers []string
}

// Record is an open record. Its methods may be called from any goroutine.
type Record struct {
	o      Options
	signer *signer
	wake   chan struct{} // capacity 1
	closed chan struct{}

	mu      sync.Mutex
	buffer  []Event
	waiting []chan error // one for each Commit whose event is in buffer
	lost    lost
	err     error // of the last write
	ending  bool
	marks   map[string]Mark  // of the subscribers
	size    int64            // of all files but the newest, when they were last counted
	tail    seal.PrevSegment // where the durable part of the newest file ends
	last    uint64           // number of the last durable event
	grown   chan struct{}    // closed when tail changes; nil: nobody waits

	// The fields below are used only by the writer.
	w       *seal.StreamWriter
	seq     uint64 // of the next event
	retryAt time.Time
}

// Open verifies the newest file of the record and creates the next one. It returns an error if the record is damaged.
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
	if o.MostBytes == 0 {
		o.MostBytes = max(DefaultMostBytes, o.KeepBytes)
	}
	r := &Record{o: o, wake: make(chan struct{}, 1), closed: make(chan struct{}), marks: readMarks(o)}
	var err error
	if r.signer, err = openSigner(o); err == nil {
		err = r.begin()
	}
	if err != nil {
		return nil, fmt.Errorf("audit: the record in %s cannot be continued (move the directory away to begin a new one): %w", o.Dir, err)
	}
	go r.run()
	return r, nil
}

// Note queues an event to be written soon. If the queue is full, the event is only counted.
func (r *Record) Note(e Event) {
	r.mu.Lock()
	if r.ending {
		r.mu.Unlock()
		return
	}
	if len(r.buffer) >= mostBuffered {
		r.lost.overflown++
	} else {
		r.buffer = append(r.buffer, r.stamp(e))
	}
	r.mu.Unlock()
	r.poke()
}

// Commit writes an event and returns when it is durable.
func (r *Record) Commit(e Event) error {
	done := make(chan error, 1)
	r.mu.Lock()
	if r.ending {
		r.mu.Unlock()
		return ErrClosed
	}
	r.buffer = append(r.buffer, r.stamp(e))
	r.waiting = append(r.waiting, done)
	r.mu.Unlock()
	r.poke()
	return <-done
}

func (r *Record) stamp(e Event) Event {
	if e.Time.IsZero() {
		e.Time = r.o.Now()
	}
	e.Time = e.Time.UTC().Round(0)
	return e
}

// Err returns the error of the last write; nil if it succeeded.
func (r *Record) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ending {
		return ErrClosed
	}
	return r.err
}

// Close writes the waiting events and closes the record.
func (r *Record) Close() error {
	r.mu.Lock()
	first := !r.ending
	r.ending = true
	r.mu.Unlock()
	r.poke()
	<-r.closed
	if !first {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

func (r *Record) poke() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// lost counts events that are not in the record. The numbers are written to the record as soon as possible.
type lost struct {
	overflown uint64 // the buffer was full
	unwritten uint64 // the write failed
}

// batch is a number of events that are written as one frame.
type batch struct {
	events  []Event
	waiting []chan error
	lacks   lost // the lost events if this batch is not written: those that it reports, and its own
	last    bool // it is the last batch before Close
}

// run is the writer. It takes all waiting events, writes them as one frame, syncs once, and answers the callers of Commit.
func (r *Record) run() {
	defer close(r.closed)
	for range r.wake {
		for {
			b := r.take()
			if len(b.events) > 0 {
				err := r.write(b)
				r.mu.Lock()
				r.err = err
				if err != nil {
					r.lost.overflown += b.lacks.overflown
					r.lost.unwritten += b.lacks.unwritten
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
	b.events, b.waiting, b.last = r.buffer, r.waiting, r.ending
	r.buffer, r.waiting = nil, nil
	if len(b.events) == 0 && !b.last {
		return b // no caller waits for another attempt
	}
	b.lacks = lost{r.lost.overflown, r.lost.unwritten + uint64(len(b.events))}
	tell := func(n uint64, at int, why string) {
		if n > 0 {
			b.events = slices.Insert(b.events, at, r.stamp(Event{Action: "audit events lost", Subject: strconv.FormatUint(n, 10), Outcome: why}))
		}
	}
	tell(r.lost.unwritten, 0, "they could not be written")
	tell(r.lost.overflown, len(b.events), "the buffer was full")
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

// write appends one frame. After a failure the file is not used any more: a new one is created after a while, or at once for the last frame.
func (r *Record) write(b batch) error {
	if r.w == nil {
		now := r.o.Now()
		if now.Before(r.retryAt) && !b.last {
			return r.err // only the writer changes it
		}
		r.retryAt = now.Add(retryAfter)
		if err := r.begin(); err != nil {
			return fmt.Errorf("audit: %w", err)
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
		r.o.Logger.Error("the audit record cannot be written", "error", err)
		if cerr := r.w.Close(); cerr != nil {
			r.o.Logger.Warn("a file of the audit record cannot be closed", "error", cerr)
		}
		r.w, r.retryAt = nil, r.o.Now().Add(retryAfter)
		return fmt.Errorf("audit: %w", err)
	}
	r.seq += uint64(len(b.events))
	r.publish()
	if r.w.Size() >= r.o.SegmentBytes {
		r.rotate()
	}
	return nil
}

// rotate creates the next file. If that fails, the next write tries again.
func (r *Record) rotate() {
	prev := r.w.End()
	if err := r.w.Close(); err != nil {
		r.o.Logger.Warn("a file of the audit record cannot be closed", "error", err)
	}
	r.w = nil
	if err := r.create(prev); err != nil {
		r.o.Logger.Error("the next file of the audit record cannot be created", "error", err)
		return
	}
	r.prune()
}

func (r *Record) create(prev seal.PrevSegment) error {
	number := prev.Segment + 1
	w, err := seal.CreateStream(r.o.FS, r.o.Ring, r.path(number), seal.StreamOptions{Segment: number, Prev: prev, Preallocate: preallocate})
	if err != nil {
		return err
	}
	r.w = w
	r.publish()
	return nil
}

// publish tells readers how much of the record is durable.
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

// begin finds the end of the record and creates the next file.
func (r *Record) begin() error {
	paths, err := list(r.o.FS, r.o.Dir)
	if err != nil {
		return err
	}
	prev, seq, err := r.end(paths)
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

// end returns the end of the record and the number of the next event. It removes a file that a crash left without a frame. After restarts
// the newest files may have no events; then the number comes from an earlier file.
func (r *Record) end(paths []string) (prev seal.PrevSegment, seq uint64, err error) {
	for n := 1; ; n *= 2 {
		prev, seq, err = r.endOf(paths[max(0, len(paths)-n):])
		if err != nil || seq > 0 || n >= len(paths) {
			return prev, max(seq, 1), err
		}
		if paths, err = list(r.o.FS, r.o.Dir); err != nil {
			return prev, 0, err
		}
	}
}

// endOf does the same for some of the newest files. seq is 0 if they have no event.
func (r *Record) endOf(paths []string) (prev seal.PrevSegment, seq uint64, err error) {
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
		if err := events(s, func(e Event) error { seq = e.Seq + 1; return nil }); err != nil {
			return prev, 0, err
		}
		if prev, err = s.End(); err != nil {
			return prev, 0, err
		}
	}
	if n := len(readers); n > 0 {
		err = readers[n-1].MakeDurable(r.o.FS) // the next file will contain its end
	}
	return prev, seq, err
}

// prune removes the oldest files while the record is too large.
func (r *Record) prune() {
	paths, err := list(r.o.FS, r.o.Dir)
	if err != nil {
		r.o.Logger.Warn("the audit record cannot be listed", "error", err)
		return
	}
	var total int64
	sizes := make([]int64, len(paths))
	for i, p := range paths {
		info, err := r.o.FS.Stat(p)
		if err != nil {
			r.o.Logger.Warn("the size of a file of the audit record cannot be read", "error", err)
			return
		}
		sizes[i] = info.Size()
		total += info.Size()
	}
	held := r.held()
	for i := 0; i < len(paths)-keepFiles && total > r.o.KeepBytes; i++ {
		if numberOf(paths[i]) >= held && total <= r.o.MostBytes {
			break
		}
		if err := r.o.FS.Remove(paths[i]); err != nil {
			r.o.Logger.Warn("an old file of the audit record cannot be removed", "error", err)
			return
		}
		total -= sizes[i]
	}
	r.mu.Lock()
	r.size = total - sizes[len(sizes)-1]
	r.mu.Unlock()
}

// numberOf returns the number in the name of a file that list has returned.
func numberOf(path string) uint64 {
	name := path[len(path)-len(suffix)-16:]
	n, _ := strconv.ParseUint(name[:16], 16, 64) // list has parsed it
	return n
}

// list returns the files of a record, oldest first.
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
