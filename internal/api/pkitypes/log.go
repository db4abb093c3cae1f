package pkitypes

import (
	"bytes"

	"golang.org/x/mod/sumdb/tlog"
)

// LogHead is the newest checkpoint, with a consistency proof from an earlier checkpoint.
type LogHead struct {
	Checkpoint  string         `json:"checkpoint"`
	Consistency tlog.TreeProof `json:"consistency,omitempty"`
}

// LogEntry is a log entry with its inclusion proof.
type LogEntry struct {
	Index int64            `json:"index"`
	Leaf  []byte           `json:"leaf"` // DER certificate, or a placeholder (see Record)
	Proof tlog.RecordProof `json:"proof"`
}

// RecordLeaf is the prefix of the leaf for a record that has no certificate. A DER certificate
// never starts with these bytes.
const RecordLeaf = "record "

// Record returns ISSUER/SERIAL if the entry is a placeholder for a certificate of which nothing
// else is known.
func (e LogEntry) Record() (name string, ok bool) {
	rest, ok := bytes.CutPrefix(e.Leaf, []byte(RecordLeaf))
	return string(rest), ok
}

// LogEntries is one page of log entries.
type LogEntries struct {
	Entries []LogEntry `json:"entries"`
}
