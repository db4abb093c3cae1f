package acme

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func TestOnlyActiveAccountsCountTowardLimit(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := h.members[0]
	var rows []change
	for i := range maxAccounts {
		a := &account{Status: statusRevoked, Created: h.now(), Day: h.now().UTC().Format(time.DateOnly)}
		rows = append(rows, change{row{key: fmt.Sprintf("%sweb/%032x", accountRows, i)}, a})
	}
	for some := range slices.Chunk(rows, 100) {
		check(t, s.write(t.Context(), some...))
	}
	for _, age := range []time.Duration{0, activePeriod - 24*time.Hour, activePeriod + 48*time.Hour} {
		h.ahead.Store(int64(age))
		room, err := s.hasRoom(t.Context(), "web")
		if check(t, err); room != (age > activePeriod) {
			t.Errorf("after %v, hasRoom = %t", age, room)
		}
	}
}
