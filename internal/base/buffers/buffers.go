// Package buffers recycles large byte slices. Each large value passes through several buffers on
// its way to the disk, and the garbage collector would otherwise run every few puts.
package buffers

import (
	"math/bits"
	"sync"
)

// Buffers have a capacity of 1<<minShift to 1<<maxShift bytes. Smaller slices are cheap to allocate,
// and larger ones are rare.
const (
	minShift = 11
	maxShift = 22
)

// Pool is a set of unused buffers. The zero value is ready to use, and a Pool is safe for concurrent
// use.
type Pool struct {
	classes [maxShift - minShift + 1]sync.Pool // of *[]byte, by the logarithm of their capacity
}

// class returns the pool for buffers of at least size bytes and their capacity, or nil.
func (p *Pool) class(size int) (*sync.Pool, int) {
	shift := bits.Len(uint(max(size, 1) - 1))
	if shift < minShift || shift > maxShift {
		return nil, size
	}
	return &p.classes[shift-minShift], 1 << shift
}

// Get returns an empty slice with room for at least size bytes. That room may contain data from an
// earlier use.
func (p *Pool) Get(size int) []byte {
	class, capacity := p.class(size)
	if class != nil {
		if b, ok := class.Get().(*[]byte); ok {
			return *b
		}
	}
	return make([]byte, 0, capacity)
}

// Put makes the memory of b available to Get. Nothing may refer to that memory afterward. Calling
// Put is optional, and b need not come from Get.
func (p *Pool) Put(b []byte) {
	if class, capacity := p.class(cap(b)); class != nil && capacity == cap(b) {
		empty := b[:0]
		class.Put(&empty)
	}
}
