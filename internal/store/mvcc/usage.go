package mvcc

import (
	"bytes"
	"cmp"

	"holdfast.dev/holdfast/internal/store/storage"
)

// VersionBytes returns what a version adds to the logical size of its space.
func VersionBytes(key []byte, valueLen int) int64 { return versionBytes(key, valueLen) }

// A UsageScan attributes the logical size of a space to its keys, in steps that share no iterator. It
// reads no large values. Its steps can be repeated from a copy.
type UsageScan struct {
	Span     storage.Span
	Revision int64 // later versions are ignored; if 0, each step uses the latest revision

	// OnHistory, if set, is called for each version that is not current, with the lowest revision at
	// which a compaction frees it.
	OnHistory func(freedAt, size int64)

	newer  int64  // the revision of the version that was visited last
	next   []byte // the row at which the next step begins; nil before the first step
	inside bool   // next is not the newest version of its key
}

// Step calls visit with the size of each readable version among the next rows, in the order of the
// keys. current is set for the latest version of a key that exists. key is valid only during the call.
func (u *UsageScan) Step(s *Space, r storage.Reader, rows int, visit func(key []byte, size int64, current bool)) (more bool, err error) {
	span := tableSpan(s.id, tableVersions)
	if span.Start = u.next; u.next == nil {
		span.Start = appendPrefix(nil, s.id, u.Span.Start)
	}
	if u.Span.End != nil {
		span.End = appendPrefix(nil, s.id, u.Span.End)
	}
	now := s.now.Load()
	it, err := r.NewIter(span)
	if err != nil {
		return false, err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	var key, counted []byte // counted is the row prefix of the key whose version was visited last
	if u.inside {
		counted = bytes.Clone(u.next[:Split(u.next)])
		key = userKey(nil, counted)
	}
	for ok := it.First(); ok; rows-- {
		row := it.Key()
		n := Split(row)
		inside := bytes.Equal(row[:n], counted)
		if rows <= 0 {
			u.next, u.inside = bytes.Clone(row), inside
			return true, nil
		}
		var rec record
		if err := cmp.Or(it.Spend(1, 0), rec.read(row[n:], it, false)); err != nil {
			return false, err
		}
		if rec.mod > cmp.Or(u.Revision, now.revision) {
			ok = it.Next()
			continue
		}
		if !inside {
			key, counted = userKey(key[:0], row), append(counted[:0], row[:n]...)
		}
		if rec.live || rec.mod > now.compacted {
			visit(key, versionBytes(key, rec.valueLen), rec.live && !inside)
			u.noteVersion(&rec, versionBytes(key, rec.valueLen), inside)
		}
		if rec.mod > now.compacted {
			ok = it.Next()
		} else { // the compaction has freed all older versions
			ok = it.NextPrefix()
		}
	}
	return false, nil
}

// noteVersion passes a version to OnHistory if it is a tombstone or has been replaced.
func (u *UsageScan) noteVersion(rec *record, size int64, replaced bool) {
	switch {
	case u.OnHistory == nil:
	case !rec.live:
		u.OnHistory(rec.mod, size)
	case replaced:
		u.OnHistory(u.newer, size)
	}
	u.newer = rec.mod
}
