package etcdapi

import (
	"sync"

	"google.golang.org/grpc/mem"
)

// frameBytes is the size of the largest HTTP/2 frame that gRPC accepts.
const frameBytes = 16 << 10

// framePool is gRPC's default buffer pool, except that it does not zero the buffers for large frames.
// gRPC exposes only the part of a buffer that it has filled, and discards an incomplete frame.
type framePool struct{ frames sync.Pool }

// Get implements mem.BufferPool.
func (p *framePool) Get(length int) *[]byte {
	if length <= frameBytes/4 || length > frameBytes {
		return mem.DefaultBufferPool().Get(length)
	}
	b, ok := p.frames.Get().(*[]byte)
	if !ok {
		b = new(make([]byte, frameBytes))
	}
	*b = (*b)[:length]
	return b
}

// Put implements mem.BufferPool.
func (p *framePool) Put(b *[]byte) {
	if cap(*b) != frameBytes {
		mem.DefaultBufferPool().Put(b)
		return
	}
	p.frames.Put(b)
}
