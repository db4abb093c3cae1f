package core

import (
	"fmt"
	"strings"
	"testing"
)

// writerFunc calls a function for each write.
type writerFunc func()

func (f writerFunc) Write(b []byte) (int, error) {
	f()
	return len(b), nil
}

// In a large state, one member can serve pages for minutes before a row of another member is needed.
func TestAssemblyKeepsAllStatesPinned(t *testing.T) {
	t.Parallel()
	first, second := pair(t)
	members := []*member{first, second}
	for _, m := range members {
		for i := range 8 {
			m.put(fmt.Sprint(i), strings.Repeat("v", 300<<10))
		}
	}
	s, _, err := first.Pins.Compose(first.ctx, []uint64{2})
	must(t, err)
	began := first.time.Now()
	_, err = s.WriteTo(writerFunc(func() {
		for _, m := range members {
			m.pass(pinTTL / 8)
		}
	}))
	must(t, err)
	if took := first.time.Now().Sub(began); took <= pinTTL {
		t.Fatalf("the assembly took %v, want more than %v", took, pinTTL)
	}
	for _, m := range members {
		if _, err := m.Pins.pageAt(s.State().Applied, nil); err != nil {
			t.Errorf("member %d: %v, want its state to be pinned", m.member, err)
		}
	}
}
