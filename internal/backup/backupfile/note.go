package backupfile

import (
	"fmt"
	"regexp"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
)

// Note is a file by which the leader of one history informs the other writers at a destination. Only
// its name is read.
type Note struct {
	// To is the cluster that should read the note. The name sorts directly after the backups of
	// that cluster, so its leader finds the note without another request.
	To   uint64
	Time time.Time

	Cluster uint64 // the writer
	History backuptypes.History

	Kind  NoteKind
	Other backuptypes.History // NoteCompetes only: the other history
}

// NoteText is the content of every note. Some stores reject an empty upload.
const NoteText = "Holdfast uses this file to detect other clusters at this backup destination.\n"

// NoteKind says what the writer of a note reports.
type NoteKind string

// Kinds of notes.
const (
	NoteStarted    NoteKind = "started"    // it has begun to write backups
	NoteRunning    NoteKind = "running"    // it has seen a recent note of the reader, and is still running
	NoteStopped    NoteKind = "stopped"    // it no longer accepts writes
	NoteCompetes   NoteKind = "competes"   // it was running while a copy of its cluster wrote Other
	NoteSupersedes NoteKind = "supersedes" // an admin has chosen its cluster over all earlier histories
)

// String returns the file name.
func (n Note) String() string {
	text := fmt.Sprintf("%s-%016x-%s-%s", NotePrefix(n.To, n.Time), n.Cluster, n.History, n.Kind)
	if n.Kind == NoteCompetes {
		text += "-" + n.Other.String()
	}
	return text
}

// NotePrefix returns the name prefix of the notes that were written to a cluster at the time t.
func NotePrefix(to uint64, t time.Time) string {
	return fmt.Sprintf("%016x-note-%s", to, t.UTC().Format(nameTime))
}

var noteForm = regexp.MustCompile(`^([0-9a-f]{16})-note-([0-9]{8}T[0-9]{6}\.[0-9]{3}Z)-([0-9a-f]{16})-([0-9a-f]{14})-` +
	`(started|running|stopped|competes|supersedes)(?:-([0-9a-f]{14}))?$`)

// ParseNote parses a file name. It returns false unless text is exactly what String would produce.
func ParseNote(text string) (Note, bool) {
	m := noteForm.FindStringSubmatch(text)
	if m == nil {
		return Note{}, false
	}
	number := func(text string) uint64 {
		v, _ := strconv.ParseUint(text, 16, 64) // the pattern rules out overflow; a missing number yields 0
		return v
	}
	at, err := time.Parse(nameTime, m[2])
	n := Note{
		To: number(m[1]), Time: at, Cluster: number(m[3]), History: backuptypes.History(number(m[4])),
		Kind: NoteKind(m[5]), Other: backuptypes.History(number(m[6])),
	}
	return n, err == nil && n.String() == text
}

// Presence reports whether the note only says whether its writer is running. A later such note of
// the same writer replaces it.
func (n Note) Presence() bool { return n.Kind != NoteCompetes && n.Kind != NoteSupersedes }
