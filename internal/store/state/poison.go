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

// A command is poisonous if applying it panics. It is committed, so it panics on every member, and again at each start. From
// levelRefusals on every member refuses it with ErrPoison, and it changes nothing. Below that level the member stops, because
// members of an older build would stop too, and two versions must never decide differently. Machine.Skip gets past the entry then.
//
// After a panic the whole application is discarded, with its changes in the machine's memory, and the entries are applied again,
// each alone. So it does not depend on their grouping which commands are refused. A command is refused if it panics twice at the
// same place of its entry. A panic that does not happen again has no effect.
//
// Only panics that depend on nothing but state and command are handled like this. A panic in storage or sealing ends the process,
// and so do fatal errors such as running out of memory. A panic outside of any command (where the changes of a whole application
// are put together) cannot be refused either, because it depends on the grouping: the member stops.

// levelRefusals is the feature level from which on poisonous commands are refused.
const levelRefusals uint32 = 3

// ErrPoison refuses a command that panics.
var ErrPoison = fault.New(fault.Unsupported, "the request meets a defect of this release").
	WithHint("nothing was changed; the log of each member has the place of the defect under \"a command was refused\": please report it")

// EntryID names an entry of the log in messages and flags: its index, and the first bytes of the SHA-256 of its data.
type EntryID struct {
	Index uint64
	Hash  uint64
}

// ID returns the entry's id.
func (e *Entry) ID() EntryID {
	data := e.Data
	if e.Conf != nil {
		data = e.Conf
	}
	sum := sha256.Sum256(data)
	return EntryID{e.Index, binary.BigEndian.Uint64(sum[:])}
}

// String returns the form that ParseEntryID reads.
func (id EntryID) String() string { return fmt.Sprintf("%d:%016x", id.Index, id.Hash) }

// ParseEntryID reads INDEX:HASH.
func ParseEntryID(text string) (EntryID, error) {
	index, hash, _ := strings.Cut(text, ":")
	n, err := strconv.ParseUint(index, 10, 64)
	h, herr := strconv.ParseUint(hash, 16, 64)
	if err != nil || herr != nil || n == 0 || len(hash) != 16 {
		return EntryID{}, fault.New(fault.Invalid, "not the name of an entry").WithHint("it is INDEX:HASH, as the member that ended wrote it: a number and 16 hexadecimal digits")
	}
	return EntryID{n, h}, nil
}

// Refusal is a command that was refused, or an entry that was skipped.
type Refusal struct {
	Entry   EntryID
	Skipped bool
	Panic   string   // the panic's message
	Place   []string // the stack, innermost call first; empty if only an earlier build panics
}

// Refusals counts the commands that this cluster has refused with ErrPoison.
type Refusals struct {
	Count  uint64
	Newest EntryID
}

// Refusals returns the number of commands refused so far, and the newest.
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

// fixedPanic is a panic of an earlier build that this build has fixed. Members of the earlier build refuse the command, so this
// build refuses it too until the feature level rules them out. Below levelRefusals this is not needed: there members of the earlier
// build stop, so they never decide differently.
type fixedPanic struct {
	level uint32 // the command is applied from this level on: the first that the earlier build does not know
	// panics reports whether the earlier build panics. It is called after all checks, just before the command is applied.
	panics func(a *application, r Request) bool
}

// fixedPanics lists the fixed panics of builds that know levelRefusals.
//
// The overflow of a range's limit is not in the list: the builds that panic there know level 2 at most. Their members stop at such a
// command and never get past it, so members of this build may apply it at every level.
func fixedPanics() []fixedPanic { return nil }

// stillRefused reports whether r is refused only because members of an earlier build would panic.
func (a *application) stillRefused(r Request) bool {
	for i := range a.m.fixedPanics {
		if m := &a.m.fixedPanics[i]; a.cluster.level >= levelRefusals && a.cluster.level < m.level && m.panics(a, r) {
			return true
		}
	}
	return false
}

// commandPanic is a panic during an application.
type commandPanic struct {
	entry EntryID
	level uint32
	at    int // index of the command in the entry; none: outside of any command
	why   string
	place []string
}

// none is application.at while no command is being decided.
const none = -1

// refuse records that the current command is refused.
func (a *application) refuse(why string, place []string) *fault.Error {
	a.refusals = Refusals{a.refusals.Count + 1, a.current.ID()}
	a.batch.Set(refusalsKey(), a.refusals.encode())
	a.out.Effects.Refused = append(a.out.Effects.Refused, Refusal{Entry: a.refusals.Newest, Panic: why, Place: place})
	return ErrPoison
}

// knownPanic returns the panic of the current command, if earlier attempts have found one.
func (a *application) knownPanic() *commandPanic {
	i := slices.IndexFunc(a.known, func(s *commandPanic) bool { return s.at == a.at })
	if i < 0 {
		return nil
	}
	return a.known[i]
}

// decideConf applies a change of the membership, or returns why it is refused.
func (a *application) decideConf(c *ConfCommand) (*fault.Error, error) {
	a.at = 0
	if s := a.knownPanic(); s != nil {
		a.at = none
		return a.refuse(s.why, s.place), nil
	}
	f, err := a.mayChange(c)
	if f == nil && err == nil {
		a.change(&c.Change)
		a.changed([]byte(strings.Join(c.Change.Member.PeerURLs, " ")))
	}
	a.at = none
	return f, err
}

// changed is called in the middle of commands, after the first changes. Tests plant panics here.
func (a *application) changed(name []byte) {
	if faultinject.Poison.Planted() && bytes.HasSuffix(name, []byte(".poison")) {
		panic("planted")
	}
	if a.m.testHook != nil {
		a.m.testHook(name)
	}
}

// clone returns a copy. Adding to the copy does not change o.
func (o *Outcome) clone() Outcome {
	c := *o
	c.Events = maps.Clone(o.Events)
	return c
}

// applyAll applies entries together, or, if that panics, each alone.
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
		if err := m.applyAlone(entries[i:i+1], out); err != nil {
			return err
		}
	}
	return nil
}

// applyAlone applies one entry and refuses the commands in it that panic.
func (m *Machine) applyAlone(entry []Entry, out *Outcome) error {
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
		case last == nil || last.at != s.at: // one panic does not prove that the command is the cause
			const maxRetries = 100
			if changes++; changes > maxRetries+2*len(known) {
				return s.fatal()
			}
			last = s
		case s.at == none || s.level < levelRefusals:
			return s.fatal()
		default:
			known, last = append(known, s), nil
		}
	}
}

// attempt applies entries in one storage batch. known are the panics of the commands to refuse. It returns a panic that depends
// only on state and commands; then the caller has to restore out and to load the machine again.
func (m *Machine) attempt(entries []Entry, out *Outcome, known []*commandPanic) (s *commandPanic, err error) {
	a := m.newApplication(out)
	a.known = known
	ended := false
	defer func() {
		if ended || a.stored {
			return
		}
		place, ours := panicked()
		if !ours {
			return
		}
		p := recover()
		if faultinject.Failpoint(p) {
			panic(p)
		}
		s = &commandPanic{entry: a.current.ID(), level: a.cluster.level, at: a.at, why: fmt.Sprintf("panic(%T)", p), place: place}
		if e, ok := p.(runtime.Error); ok {
			s.why = e.Error() // other messages might contain a user's data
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

// panicked looks at the stack of the current panic. It returns the stack up to the call of attempt, and false if the panic comes
// from the code under the machine that uses the disk.
func panicked() (place []string, ours bool) {
	pcs := make([]uintptr, 1<<14) // more than the deepest transaction takes
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs)])
	for panics := false; ; {
		f, more := frames.Next()
		switch {
		case f.Function == "runtime.gopanic":
			panics = true
		case strings.HasSuffix(f.Function, "state.(*Machine).attempt"):
			return place, panics // without a panic it is runtime.Goexit
		case !panics || strings.HasPrefix(f.Function, "runtime."):
		case onDisk(f.Function):
			return nil, false
		case len(place) < 12:
			place = append(place, fmt.Sprintf("%s:%d", f.Function[strings.LastIndexByte(f.Function, '/')+1:], f.Line))
		}
		if !more {
			return nil, false
		}
	}
}

// onDisk reports whether a function belongs to the code between the machine and the disk. Spans and batches do not count: they are
// only memory, and a batch panics if a command writes more than fits into it.
func onDisk(function string) bool {
	const house = "holdfast.dev/holdfast/internal/"
	if strings.HasPrefix(function, house+"store/storage.Span.") || strings.HasPrefix(function, house+"store/storage.KeySpan") || strings.Contains(function, ".(*Batch).") {
		return false
	}
	return strings.HasPrefix(function, house+"store/storage.") || strings.HasPrefix(function, house+"security/seal.") || strings.HasPrefix(function, "github.com/cockroachdb/")
}

// fatal returns the error that stops the member.
func (s *commandPanic) fatal() error {
	return cannotApply(s.entry, fmt.Errorf("%s in %s", s.why, cmp.Or(strings.Join(s.place[:min(len(s.place), 4)], " < "), "an unknown place")))
}
