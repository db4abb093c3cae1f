package state

import "testing"

func TestSuccessor(t *testing.T) {
	t.Parallel()
	for _, id := range []uint64{1, 0xfedcba9876543210} {
		if got, ok := Successor([]string{"https://10.0.0.1:2380", SuccessorURL(id)}); !ok || got != id {
			t.Errorf("%x, %v; want %x", got, ok, id)
		}
	}
	for _, urls := range [][]string{nil, {"https://10.0.0.1:2380"}, {"https://0000000000000001.invalid:1"}, {"https://replaced-by-me.invalid:1"}} {
		if id, ok := Successor(urls); ok {
			t.Errorf("%v: %x", urls, id)
		}
	}
}
