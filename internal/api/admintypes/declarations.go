package admintypes

import "time"

// The prefixes of Declaration.Entry.
const (
	SubjectEntry = "subjects." // followed by the subject's name
	GrantEntry   = "grants."   // followed by the grant's ID
)

// Declarations holds the records of which files of `holdfast apply` have declared subjects and grants.
type Declarations struct {
	Entries []Declaration `json:"entries"`
	Delete  []string      `json:"delete,omitempty"` // in a request, the entries whose records are deleted
}

// Declaration lists the files that have declared a subject or a grant.
type Declaration struct {
	Entry string          `json:"entry"` // subjects.NAME or grants.ID
	Files []DeclaringFile `json:"files"` // empty if an admin keeps the entry without a file
}

// DeclaringFile is a file that has declared an entry.
type DeclaringFile struct {
	Name    string    `json:"name"`
	Missing time.Time `json:"missing,omitzero"` // when a run first found that the file lacks the entry
}
