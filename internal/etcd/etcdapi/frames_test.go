package etcdapi

import (
	"bytes"
	"testing"

	"google.golang.org/grpc/mem"
)

func TestRecycledFramesContainOnlyTheirOwnData(t *testing.T) {
	var pool framePool
	for i, size := range []int{frameBytes, frameBytes/4 + 1, frameBytes, frameBytes / 4, frameBytes + 1, frameBytes - 1} {
		want := bytes.Repeat([]byte{byte(i + 1)}, size)
		frame := mem.Copy(want, &pool)
		mem.Copy(make([]byte, size), &pool).Free()
		if !bytes.Equal(frame.ReadOnlyData(), want) {
			t.Errorf("a frame of %d bytes differs from its source", size)
		}
		frame.Free()
	}
}
