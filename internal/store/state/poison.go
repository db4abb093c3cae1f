package state

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/store/storage"
)

// A poison command is a command that panics when it is applied. Because it is committed, it panics
// on every member and again after every restart. Starting at levelRefusals, every member rejects it
// with ErrPoison, and it changes nothing. Below that level the member stops, because members
// running an older build would stop too, and two versions must never diverge. In that case,
// Machine.Skip is used to get past the entry.
//
// After a panic, the whole application is discarded, including its changes to the machine's memory,
// and the entries are reapplied one at a time. The set of rejected commands therefore does not
// depend on how the entries were grouped. A command is rejected if the entry panics twice at that
// command. A panic that does not recur has no effect.
//
// Only panics that depend solely on the state and the command are handled this way. A panic in
// package storage or seal terminates the process, as do fatal errors such as running out of memory.
// A panic outside any command, while the changes of a whole application are being combined, also
// stops the member, because it depends on the grouping.

// levelRefusals is the first feature level at which poison commands are rejected.
const levelRefusals uint32 = 3

// ErrPoison is returned for a command that panics.
var ErrPoison = fault.New(fault.Unsupported, "the request meets a defect of this release").
	WithHint("nothing was changed; please report this bug with the stack trace that each member logs under \"a command was rejected\"")

// EntryID identifies a log entry in messages and flags by its index and the first bytes of the
// SHA-256 hash of its data.
type EntryID struct {
	Index uint64
	Hash  uint64
}

// ID returns the entry's ID.
func (e *Entry) ID() EntryID {
	data := e.Data
	if e.Conf != nil {
		data = e.Conf
	}
	sum := sha256.Sum256(data)
	return EntryID{e.Index, binary.BigEndian.Uint64(sum[:])}
}

// String returns the ID in the format that ParseEntryID accepts.
func (id EntryID) String() string { return fmt.Sprintf("%d:%016x", id.Index, id.Hash) }

// ParseEntryID parses an entry ID of the form INDEX:HASH.
func ParseEntryID(text string) (EntryID, error) {
	index, hash, _ := strings.Cut(text, ":")
	n, err := strconv.ParseUint(index, 10, 64)
	h, herr := strconv.ParseUint(hash, 16, 64)
	if err != nil || herr != nil || n == 0 || len(hash) != 16 {
		return EntryID{}, fault.New(fault.Invalid, "invalid entry ID").WithHint("use INDEX:HASH (a number and 16 hexadecimal digits), as printed by the member that exited")
	}
	return EntryID{n, h}, nil
}

// Refusal describes a rejected command or a skipped entry.
type Refusal struct {
	Entry   EntryID
	Skipped bool
	Panic   string   // panic message
	Stack   []string // stack trace, innermost call first; empty if only an earlier build panics
}

// Refusals counts the commands that this cluster has rejected with ErrPoison.
type Refusals struct {
	Count  uint64
	Newest EntryID
}

// Refusals returns the number of commands rejected so far and the entry of the most recent
// rejection.
func (m *Machine) Refusals() Refusals { return *m.refusals.Load() }

func (r Refusals) encode() []byte {
	b := binary.AppendUvarint([]byte{rowVersion}, r.Count)
	return binary.BigEndian.AppendUint64(binary.AppendUvarint(b, r.Newest.Index), r.Newest.Hash)
}

func loadRefusals(r storage.Reader) (*Refusals, error) {
	value, ok, err := r.Get(refusalsKey(), nil)
	if err != nil || !ok {
		return &Refusals{}, err
	}
	d := rowDecoder(value)
	all := &Refusals{Count: d.Uvarint(), Newest: EntryID{d.Uvarint(), d.Fixed64()}}
	return all, d.rowErr(tableRefusals)
}

// fixedPanic describes a panic in an earlier build that is fixed in this build. Members running the
// earlier build reject the command. This build must also reject the command until the feature level
// excludes the earlier build. Below levelRefusals, rejection is unnecessary because members running
// the earlier build stop and cannot diverge.
type fixedPanic struct {
	level uint32 // first level that the earlier build does not support; the command is applied from this level
	// panics reports whether the earlier build would panic. It is called after all checks, just
	// before the command is applied.
	panics func(a *application, r Request) bool
}

// fixedPanics lists the fixed panics of builds that support levelRefusals.
//
// The overflow of a range limit is not listed, because the affected builds support at most level 2.
// Their members stop at such a command and never get past it, so this build may apply it at every
// level.
func fixedPanics() []fixedPanic { return nil }

// matchesFixedPanic reports whether r must be rejected only because members running an earlier
// build would panic.
func (a *application) matchesFixedPanic(r Request) bool {
	for i := range a.m.fixedPanics {
		if m := &a.m.fixedPanics[i]; a.cluster.level >= levelRefusals && a.cluster.level < m.level && m.panics(a, r) {
			return true
		}
	}
	return false
}

// commandPanic describes a panic that occurred while applying entries.
type commandPanic struct {
	entry   EntryID
	level   uint32
	at      int // index of the command in the entry, or noCommand
	message string
	stack   []string
}

// noCommand is the value of application.commandIndex while no command is being applied.
const noCommand = -1

// refuse records that the current command is rejected.
func (a *application) refuse(message string, stack []string) *fault.Error {
	a.refusals = Refusals{a.refusals.Count + 1, a.current.ID()}
	a.batch.Set(refusalsKey(), a.refusals.encode())
	a.out.Effects.Refused = append(a.out.Effects.Refused, Refusal{Entry: a.refusals.Newest, Panic: message, Stack: stack})
	return ErrPoison
}

// knownPanic returns the panic that earlier attempts found for the current command, or nil.
func (a *application) knownPanic() *commandPanic {
	i := slices.IndexFunc(a.knownPanics, func(s *commandPanic) bool { return s.at == a.commandIndex })
	if i < 0 {
		return nil
	}
	return a.knownPanics[i]
}

// applyConf applies a membership change or returns the reason for rejecting it.
func (a *application) applyConf(c *ConfCommand) (*fault.Error, error) {
	a.commandIndex = 0
	if s := a.knownPanic(); s != nil {
		a.commandIndex = noCommand
		return a.refuse(s.message, s.stack), nil
	}
	f, err := a.checkChange(c)
	if f == nil && err == nil {
		a.change(&c.Change)
		a.changed([]byte(strings.Join(c.Change.Member.PeerURLs, " ")))
	}
	a.commandIndex = noCommand
	return f, err
}

// changed is called partway through a command, after its first changes. Tests inject panics here.
func (a *application) changed(name []byte) {
	if faultinject.Poison.Planted() && bytes.HasSuffix(name, []byte(".poison")) {
		panic("planted")
	}
	if a.m.testHook != nil {
		a.m.testHook(name)
	}
}

// clone returns a copy of o. Appending to the copy does not affect o.
func (o *Outcome) clone() Outcome {
	c := *o
	c.Events = maps.Clone(o.Events)
	return c
}

// applyAll applies the entries in one batch. If the batch panics, the entries are reapplied
// individually.
func (m *Machine) applyAll(entries []Entry, out *Outcome) error {
	before := out.clone()
	s, err := m.attempt(entries, out, nil)
	if s == nil {
		return err
	}
	*out = before
	if err := m.load(); err != nil {
		return err
	}
	for i := range entries {
		if err := m.applySingle(entries[i:i+1], out); err != nil {
			return err
		}
	}
	return nil
}

// applySingle applies one entry and rejects any command that panics.
func (m *Machine) applySingle(entry []Entry, out *Outcome) error {
	var known []*commandPanic
	var last *commandPanic
	for changes := 0; ; {
		before := out.clone()
		s, err := m.attempt(entry, out, known)
		if s == nil {
			return err
		}
		*out = before
		if err := m.load(); err != nil {
			return err
		}
		switch {
		case last == nil || last.at != s.at: // a single panic does not prove that the command is the cause
			const maxRetries = 100
			if changes++; changes > maxRetries+2*len(known) {
				return s.fatal()
			}
			last = s
		case s.at == noCommand || s.level < levelRefusals:
			return s.fatal()
		default:
			known, last = append(known, s), nil
		}
	}
}

// attempt applies entries in one storage batch, rejecting the commands listed in known. A panic
// that depends only on the state and the commands is recovered and returned. After a recovered
// panic, the caller must restore the out parameter and reload the machine.
func (m *Machine) attempt(entries []Entry, out *Outcome, known []*commandPanic) (s *commandPanic, err error) {
	a := m.newApplication(out)
	a.knownPanics = known
	ended := false
	defer func() {
		if ended || a.stored {
			return
		}
		place, ours := panicStack()
		if !ours {
			return
		}
		p := recover()
		if faultinject.Failpoint(p) {
			panic(p)
		}
		s = &commandPanic{entry: a.current.ID(), level: a.cluster.level, at: a.commandIndex, message: fmt.Sprintf("panic(%T)", p), stack: place}
		if e, ok := p.(runtime.Error); ok {
			s.message = e.Error() // other panic messages might contain user data
		}
		a.abandon()
	}()
	err = a.run(entries)
	if err != nil {
		a.abandon()
	}
	ended = true
	return nil, err
}

// panicStack returns the stack trace of the current panic, up to the call to attempt. The ours
// result is false if the panic originated in the storage layer.
func panicStack() (place []string, ours bool) {
	pcs := make([]uintptr, 1<<14) // more frames than the deepest transaction needs
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for panics := false; ; {
		f, more := frames.Next()
		switch {
		case f.Function == "runtime.gopanic":
			panics = true
		case strings.HasSuffix(f.Function, "state.(*Machine).attempt"):
			return place, panics // if there is no panic, this is runtime.Goexit
		case !panics || strings.HasPrefix(f.Function, "runtime."):
		case isStorageFunc(f.Function):
			return nil, false
		case len(place) < 12:
			place = append(place, fmt.Sprintf("%s:%d", f.Function[strings.LastIndexByte(f.Function, '/')+1:], f.Line))
		}
		if !more {
			return nil, false
		}
	}
}

// isStorageFunc reports whether a function belongs to the storage layer. Span and batch functions
// are excluded because they operate only on memory. For example, a command can cause a panic by
// overflowing a batch.
func isStorageFunc(function string) bool {
	const internalPrefix = "holdfast.dev/holdfast/internal/"
	if strings.HasPrefix(function, internalPrefix+"store/storage.Span.") || strings.HasPrefix(function, internalPrefix+"store/storage.KeySpan") || strings.Contains(function, ".(*Batch).") {
		return false
	}
	return strings.HasPrefix(function, internalPrefix+"store/storage.") || strings.HasPrefix(function, internalPrefix+"security/seal.") || strings.HasPrefix(function, "github.com/cockroachdb/")
}

// fatal returns the error that stops the member.
func (s *commandPanic) fatal() error {
	return cannotApply(s.entry, fmt.Errorf("%s in %s", s.message, cmp.Or(strings.Join(s.stack[:min(len(s.stack), 4)], " < "), "an unknown location")))
}
