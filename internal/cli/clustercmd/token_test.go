package clustercmd

import "testing"

func TestOnlyHere(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		endpoints []string
		want      bool
	}{
		{[]string{"127.0.0.1:2378"}, true},
		{[]string{"localhost:2378", "[::1]:2378"}, true},
		{[]string{"127.0.0.1:2378", "10.0.0.1:2378"}, false},
		{[]string{"a.example.com:2378"}, false},
	} {
		if got := allLoopback(c.endpoints); got != c.want {
			t.Errorf("%q: %v", c.endpoints, got)
		}
	}
}
