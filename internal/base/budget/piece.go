package budget

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A response of more than SmallBytes needs a reservation. It should allocate pieces of PieceBytes, or
// one piece of PieceSize.
const (
	SmallBytes = 128 << 10
	PieceBytes = 1 << 20
)

// PieceSize returns the smallest size of pooled pieces that holds n bytes, or else PieceBytes.
func PieceSize(n int) int {
	size := 2 * SmallBytes
	for size < min(n, PieceBytes) {
		size *= 2
	}
	return size
}

// Piece is a chunk of a response's memory, allocated outside the Go heap. A heap allocation would
// let the heap grow by twice the chunk's size before the next garbage collection. The process would
// retain that memory for minutes after the response was read.
type Piece struct {
	answer   *Answer
	region   []byte
	bytes    int64
	cleanup  runtime.Cleanup
	released atomic.Bool
}

// NewPiece returns an empty slice with capacity n. The response must already have reserved n bytes.
// Calling Put on the returned Piece frees the memory and the reservation. If the pointer to the
// slice is leaked, for example because the connection failed, the garbage collector frees the
// memory and the reservation.
func (a *Answer) NewPiece(n int) (*[]byte, *Piece) {
	p := &Piece{answer: a, region: a.b.spare.take(n), bytes: int64(n)}
	region := p.region
	if region == nil {
		region = make([]byte, n)
	}
	a.b.mu.Lock()
	if a.pieces == nil {
		a.pieces = map[*Piece]bool{}
	}
	a.pieces[p] = true
	a.b.mu.Unlock()
	b := region[:0:n]
	p.cleanup = runtime.AddCleanup(&b, (*Piece).release, p)
	return &b, p
}

// Get exists only to satisfy gRPC's buffer pool interface. It does not use the piece.
func (p *Piece) Get(n int) *[]byte { b := make([]byte, n); return &b }

// Put frees the piece. Its memory must not be used afterward.
func (p *Piece) Put(b *[]byte) {
	p.cleanup.Stop()
	p.release()
	runtime.KeepAlive(b)
}

func (p *Piece) release() {
	if p.released.Swap(true) {
		return
	}
	a := p.answer
	a.b.mu.Lock()
	counts := a.pieces[p]
	delete(a.pieces, p) // must happen before another response can reuse the region
	a.b.mu.Unlock()
	a.b.spare.put(p.region)
	if counts {
		a.Release(p.bytes)
	}
}

// discardPiecesLocked frees the memory of a response whose connection is closed. The garbage collector
// may not reclaim it until the call's deadline, because a stopped gRPC timer can keep the
// connection's buffers reachable. The buffers therefore stay mapped and read as zeros. Pieces on the
// heap are left to the garbage collector.
func (a *Answer) discardPiecesLocked() {
	for p := range a.pieces {
		discard(p.region)
	}
	a.pieces = nil
}

// regionPool caches freed regions for a short time, because getting new memory from the operating
// system costs as much as filling it.
type regionPool struct {
	mu      sync.Mutex
	regions [][]byte // each of a PieceSize
	timer   *time.Timer
}

const (
	sparePieces = 64
	spareTime   = 5 * time.Second // idle time after which the cached regions are unmapped
)

func (s *regionPool) take(n int) []byte {
	s.mu.Lock()
	for i, region := range slices.Backward(s.regions) {
		if len(region) == n {
			s.regions = slices.Delete(s.regions, i, i+1)
			s.mu.Unlock()
			return region
		}
	}
	s.mu.Unlock()
	return mapped(n)
}

func (s *regionPool) put(region []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(region) != PieceSize(len(region)) {
		unmap(region)
		return
	}
	if len(s.regions) == sparePieces { // the oldest region may have a size that is no longer needed
		unmap(s.regions[0])
		s.regions = slices.Delete(s.regions, 0, 1)
	}
	s.regions = append(s.regions, region)
	if s.timer == nil {
		s.timer = time.AfterFunc(spareTime, s.drop)
	} else {
		s.timer.Reset(spareTime)
	}
}

func (s *regionPool) drop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, region := range s.regions {
		unmap(region)
	}
	s.regions = nil
}
