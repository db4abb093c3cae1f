package mvcc

import (
	"errors"

	"holdfast.dev/holdfast/internal/store/storage"
)

// CurrentLen returns the length of a key's current value in the engine, or 0 if the key does not
// exist. It does not read a large value.
func (s *Space) CurrentLen(e *storage.Engine, key []byte) (int, error) {
	it, err := e.NewIter(storage.Span{})
	if err != nil {
		return 0, err
	}

	// The revision is read after the iterator was opened, so no sweep has removed its version.
	var rec record
	err = s.readKey(it, key, s.Revision(), &rec, false)
	if err = errors.Join(err, it.Close()); err != nil || !rec.live {
		return 0, err
	}
	return rec.valueLen, nil
}
