package failover

import "holdfast.dev/holdfast/internal/store/storage"

// RowsForTest counts the rows of the standby's storage engine.
func (s *Standby) RowsForTest() (n int, err error) {
	it, err := s.engine.NewIter(storage.Span{Start: []byte{0}})
	if err != nil {
		return 0, err
	}
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	return n, it.Close()
}
