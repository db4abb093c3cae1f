// Package ordered provides a sorted set that supports insertion in any order.
//
// A range scan can start anywhere, after any insertion, for the cost of one search. The set does
// not support removal, point lookups or concurrent use.
//
// The same insertions always produce the same scans. An insertion takes O(log n) comparisons and
// moves at most one chunk. A scan takes O(log n) comparisons plus one step per value.
package ordered

import "sort"

// chunk is the maximum number of values stored contiguously, and therefore the most that an
// insertion has to move.
const chunk = 512

// Set holds values in order. The zero Set is empty.
type Set[T any] struct {
	chunks [][]T // no chunk is empty
	n      int
}

// Len returns the number of values.
func (s *Set[T]) Len() int { return s.n }

// Reset empties the set and keeps some of its memory.
func (s *Set[T]) Reset() {
	if len(s.chunks) > 0 {
		first := s.chunks[0]
		clear(first)
		clear(s.chunks)
		s.chunks = append(s.chunks[:0], first[:0])[:0]
	}
	s.n = 0
}

// Insert adds v, which must not already be in the set. The less function reports whether a value in
// the set sorts before v.
func (s *Set[T]) Insert(v T, less func(T) bool) {
	s.n++
	i := sort.Search(len(s.chunks), func(i int) bool { return !less(s.chunks[i][len(s.chunks[i])-1]) })
	if i == len(s.chunks) { // v sorts after all values; ascending insertions fill chunks completely
		if i == 0 || len(s.chunks[i-1]) == chunk {
			s.append(v)
			return
		}
		s.chunks[i-1] = append(s.chunks[i-1], v)
		return
	}
	c := s.chunks[i]
	if len(c) == chunk {
		upper := append(make([]T, 0, chunk), c[chunk/2:]...)
		clear(c[chunk/2:])
		s.chunks = append(s.chunks, nil)
		copy(s.chunks[i+2:], s.chunks[i+1:])
		s.chunks[i], s.chunks[i+1] = c[:chunk/2], upper
		if less(c[chunk/2-1]) {
			i++
		}
		c = s.chunks[i]
	}
	at := sort.Search(len(c), func(j int) bool { return !less(c[j]) })
	c = append(c, v)
	copy(c[at+1:], c[at:])
	c[at] = v
	s.chunks[i] = c
}

// append starts a new chunk, reusing memory retained by Reset if possible.
func (s *Set[T]) append(v T) {
	if n := len(s.chunks); n < cap(s.chunks) {
		s.chunks = s.chunks[:n+1]
		s.chunks[n] = append(s.chunks[n][:0], v)
		return
	}
	s.chunks = append(s.chunks, []T{v})
}

// seek returns the position of the first value for which less returns false.
func (s *Set[T]) seek(less func(T) bool) (i, j int) {
	i = sort.Search(len(s.chunks), func(i int) bool { return !less(s.chunks[i][len(s.chunks[i])-1]) })
	if i < len(s.chunks) {
		j = sort.Search(len(s.chunks[i]), func(j int) bool { return !less(s.chunks[i][j]) })
	}
	return i, j
}

// Walk returns a cursor over the values for which belowStart is false and belowEnd is true. A nil
// belowEnd means no upper bound.
func (s *Set[T]) Walk(belowStart, belowEnd func(T) bool) Cursor[T] {
	i, j := s.seek(belowStart)
	to, end := len(s.chunks), 0
	if belowEnd != nil {
		to, end = s.seek(belowEnd)
	}
	if end > 0 {
		to++
	}
	if i >= to || i == to-1 && end > 0 && j >= end {
		return Cursor[T]{}
	}
	if end == 0 {
		end = len(s.chunks[to-1])
	}
	return Cursor[T]{chunks: s.chunks[i:to], at: j, end: end}
}

// Cursor iterates over a range of a set. It is valid until the next insertion. The zero Cursor is
// exhausted.
type Cursor[T any] struct {
	chunks [][]T // remaining chunks; empty when the cursor is exhausted
	at     int   // position in the first chunk
	end    int   // end position in the last chunk
}

// Value returns the current value, or false if the cursor is exhausted.
func (c *Cursor[T]) Value() (v T, ok bool) {
	if len(c.chunks) == 0 {
		return v, false
	}
	return c.chunks[0][c.at], true
}

// Next moves to the next value.
func (c *Cursor[T]) Next() {
	n := len(c.chunks[0])
	if len(c.chunks) == 1 {
		n = c.end
	}
	if c.at++; c.at == n {
		c.chunks, c.at = c.chunks[1:], 0
	}
}
