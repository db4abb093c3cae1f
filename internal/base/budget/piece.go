package budget

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// PieceBytes is the size of memory pieces that are reused. An answer should use pieces of this size.
const PieceBytes = 1 << 20

// Piece is a part of an answer's memory. It is outside of Go's heap: on the heap it would allow the heap to grow to twice its size before
// the garbage collector runs, and the process would keep the memory for minutes after the answer was read.
type Piece struct {
	answer   *Answer
	region   []byte
	bytes    int64
	cleanup  runtime.Cleanup
	released atomic.Bool
}

// NewPiece returns an empty slice with room for n bytes, which the answer must already have reserved. Put of the returned piece frees the
// memory and the reserved bytes. If the pointer to the slice is lost, for example because the connection broke, the garbage collector frees
// them.
func (a *Answer) NewPiece(n int) (*[]byte, *Piece) {
	p := &Piece{answer: a, region: a.b.spare.take(n), bytes: int64(n)}
	room := p.region
	if room == nil {
		room = make([]byte, n)
	}
	a.b.mu.Lock()
	if a.pieces == nil {
		a.pieces = map[*Piece]bool{}
	}
	a.pieces[p] = true
	a.b.mu.Unlock()
	b := room[:0:n]
	p.cleanup = runtime.AddCleanup(&b, (*Piece).release, p)
	return &b, p
}

// Get only completes gRPC's interface of a pool. It does not use the piece.
func (p *Piece) Get(n int) *[]byte { b := make([]byte, n); return &b }

// Put frees the piece. Its memory must not be used any more.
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
	delete(a.pieces, p) // before another answer can get the region
	a.b.mu.Unlock()
	a.b.spare.put(p.region)
	if counts {
		a.Release(p.bytes)
	}
}

// abandonLocked frees the memory of an answer whose connection is closed. The garbage collector may not find it for as long as the deadline of
// the call lasts: a stopped timer of gRPC can keep the connection's buffers reachable. So their addresses stay valid, and read as zeros.
func (a *Answer) abandonLocked() {
	for p := range a.pieces {
		if discard(p.region) {
			delete(a.pieces, p)
			a.releaseLocked(min(p.bytes, a.held))
		}
	}
}

// spare keeps some freed memory for a while, because new memory from the system costs as much time as filling it.
type spare struct {
	mu      sync.Mutex
	regions [][]byte // of PieceBytes
	timer   *time.Timer
}

const (
	sparePieces = 64
	spareTime   = 5 * time.Second // after the last piece was freed
)

func (s *spare) take(n int) []byte {
	s.mu.Lock()
	if last := len(s.regions) - 1; n == PieceBytes && last >= 0 {
		region := s.regions[last]
		s.regions[last] = nil
		s.regions = s.regions[:last]
		s.mu.Unlock()
		return region
	}
	s.mu.Unlock()
	return mapped(n)
}

func (s *spare) put(region []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(region) != PieceBytes || len(s.regions) == sparePieces {
		unmap(region)
		return
	}
	s.regions = append(s.regions, region)
	if s.timer == nil {
		s.timer = time.AfterFunc(spareTime, s.drop)
	} else {
		s.timer.Reset(spareTime)
	}
}

func (s *spare) drop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, region := range s.regions {
		unmap(region)
	}
	s.regions = nil
}
