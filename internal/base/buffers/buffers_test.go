package buffers

import "testing"

func TestGet(t *testing.T) {
	var p Pool
	for _, size := range []int{0, 1, 1024, 1025, 2048, 2049, 3000, 1 << 20, 1<<maxShift + 1} {
		p.Put(make([]byte, size/2, size))
		for _, want := range []int{size, size + 1} {
			b := p.Get(want)
			if len(b) != 0 || cap(b) < want || cap(b) > 2*want {
				t.Errorf("Get(%d) returned length %d and capacity %d", want, len(b), cap(b))
			}
			p.Put(append(b, 1))
		}
	}
}

func TestBuffersAreReused(t *testing.T) {
	var p Pool
	for range 100 { // a collection or the race detector can drop a buffer
		first := append(p.Get(5000), 1)
		p.Put(first)
		if second := append(p.Get(8000), 2); &second[0] == &first[0] {
			return
		}
	}
	t.Error("no buffer was reused")
}
