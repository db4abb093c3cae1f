// Package carryover decides which changes to CAs, certificates and keys survive a restore.
//
// A Merger combines later versions of the pki group's rows with the restored state, according to
// their rules, and reports the outcome. The backup group uses no other package of the pki group.
package carryover

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Change is a change to one row of SpaceCA. A nil value means that the row does not exist.
type Change struct {
	Key           string
	Before, After []byte // Before is set only for rows that are caspace.Tracked
	Step                 // that contains the change
}

// Step holds the changes that were made in one part of a history.
type Step struct {
	Rows       []Change
	Certain    bool // the changes are known to have taken effect
	Concurrent bool // they are from another history, and may be older than the restored values
}

// Merger merges later changes into the rows of a restored state.
type Merger struct {
	SkipRevocations bool

	m             *state.Machine
	keys          *seal.Boxes       // nil if the cluster has no secrets
	issuers       map[string]bool   // issuers in the restored state
	kmsCurrent    []Change          // versions of the row that identifies the current KMS key
	rows          map[string][]byte // pending writes; a nil value deletes the row
	kept, skipped tallies
	uncertain     tallies
	trial         bool // see ReportUncertain
	undone        map[[2]string]Undone
	failed        error // first error from reading the restored state
}

// New returns a Merger for m. Merging a rotation of the cluster secret changes the active key in keys.
func New(m *state.Machine, keys *seal.Boxes) (*Merger, error) {
	c := &Merger{
		m: m, keys: keys, issuers: map[string]bool{}, rows: map[string][]byte{},
		kept: tallies{}, skipped: tallies{}, uncertain: tallies{}, undone: map[[2]string]Undone{},
	}
	issuers, err := authority.IssuersIn(caspace.RowsOf(m))
	for _, cert := range issuers {
		c.issuers[certs.KeyDigest(cert)] = true
	}
	return c, err
}

// Put replaces a row. A nil value deletes the row.
func (c *Merger) Put(key string, value []byte) { c.rows[key] = value }

// Note adds the error from merging a row to the report, so that it does not fail the restore.
func (c *Merger) Note(r Change, err error) {
	if err != nil {
		c.ReportUndone("unreadable-row", r.Key, fmt.Sprintf("the row %q was changed after the restore point and could not be carried over: %v", r.Key, err))
	}
}

// Finish returns the requests that write the merged rows into the restored state.
func (c *Merger) Finish() ([]state.Request, error) {
	for _, row := range c.kmsCurrent {
		c.Note(row, c.chooseKMSKey(row))
	}
	if err := c.reportNeededKMSKeys(); err != nil {
		return nil, err
	}
	var requests []state.Request
	var revoked []*state.Put
	for _, key := range slices.Sorted(maps.Keys(c.rows)) {
		if c.rows[key] == nil {
			requests = append(requests, &state.Delete{Space: mvcc.SpaceCA, Span: storage.KeySpan([]byte(key))})
			continue
		}
		put := &state.Put{Space: mvcc.SpaceCA, Key: []byte(key), Value: c.rows[key]}
		if requests = append(requests, put); strings.HasPrefix(key, caspace.RevokedRows) {
			revoked = append(revoked, put)
		}
	}
	for _, put := range authority.InvalidateCRLs(revoked) {
		requests = append(requests, put)
	}
	return requests, c.failed
}

// Value returns the value of a row including the changes merged so far, or nil if the row
// does not exist.
func (c *Merger) Value(key string) []byte {
	if value, ok := c.rows[key]; ok {
		return value
	}
	kvs, err := caspace.RowsOf(c.m)(storage.KeySpan([]byte(key)))
	if c.failed = cmp.Or(c.failed, err); len(kvs) == 0 {
		return nil
	}
	return append([]byte{}, kvs[0].Value...) // not nil, even if the value is empty
}

// fields is a JSON object whose values are preserved verbatim.
type fields map[string]json.RawMessage

// set updates fields of an existing row. A nil value removes the field.
func (c *Merger) set(key string, changed fields) error {
	value, err := withFields(c.Value(key), changed)
	if err == nil {
		c.rows[key] = value
	}
	return err
}

// Versions decodes the version of a row merged so far and its later version. A missing version
// decodes as the zero value.
func Versions[T any](c *Merger, r Change) (have, after T, err error) {
	err = errors.Join(Decode(c.Value(r.Key), &have), Decode(r.After, &after))
	return have, after, err
}

// Decode decodes a JSON row, unless the row does not exist.
func Decode(value []byte, into any) error {
	if value == nil {
		return nil
	}
	return json.Unmarshal(value, into)
}

// Changed reports whether the row changed within its history.
func (r Change) Changed() bool {
	return r.After == nil || r.Before == nil || !bytes.Equal(r.Before, r.After)
}

// name returns the key without its first n path segments.
func (r Change) name(n int) string {
	parts := strings.SplitN(r.Key, "/", n+1)
	return parts[len(parts)-1]
}
