package mvcc

import (
	"bytes"

	"holdfast.dev/holdfast/internal/base/ordered"
)

// merger iterates over the visible versions in a span. Versions written by earlier requests in a
// Writer's batch take precedence over the engine's versions. Without a Writer, it returns only the
// engine's versions.
type merger struct {
	scan *scanner

	w       *Writer
	touched ordered.Cursor[int32] // the entries of w's overlay within the span
	ahead   bool                  // scan is on a key that has not been returned yet
	ended   bool                  // scan is exhausted

	key []byte
	rec record
	err error
}

// next moves to the next key.
func (m *merger) next() bool {
	if m.w == nil {
		if !m.scan.next() {
			m.err = m.scan.err
			return false
		}
		m.key, m.rec = m.scan.key, m.scan.rec
		return true
	}
	return m.nextMerged()
}

func (m *merger) nextMerged() bool {
	for {
		if !m.ahead && !m.ended {
			m.ahead = m.scan.next()
			m.ended = !m.ahead
			if m.err = m.scan.err; m.err != nil {
				return false
			}
			if m.ahead && m.w.packed.hides(m.scan.key, m.scan.rev) {
				m.ahead = false
				continue
			}
		}
		i, more := m.touched.Value()
		if !more {
			if m.ended {
				return false
			}
			return m.take()
		}
		t := &m.w.overlay.entries[i]
		order := -1
		if m.ahead {
			order = bytes.Compare(t.key, m.scan.key)
		}
		if order > 0 {
			return m.take()
		}
		m.touched.Next()
		rec, found := m.w.overlay.visible(t, m.scan.rev)
		if !found { // the batch changed the key only after rev, so the engine's version is visible
			if order == 0 {
				return m.take()
			}
			continue
		}
		if order == 0 {
			m.ahead = false
		}
		if rec.live {
			m.key, m.rec = t.key, *rec
			return true
		}
	}
}

// loadValue reads the value of the current version if it has not been read yet.
func (m *merger) loadValue() error {
	if err := m.rec.loadValue(m.scan.it); err != nil {
		return err
	}
	return m.scan.it.Spend(0, len(m.rec.value))
}

// take returns the scanner's version.
func (m *merger) take() bool {
	m.ahead = false
	m.key, m.rec = m.scan.key, m.scan.rec
	return true
}
