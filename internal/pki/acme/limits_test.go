package acme

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/caspace"
)

func TestOnlyActiveAccountsCountTowardLimit(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s := h.members[0]
	var rows []change
	for i := range maxAccounts {
		a := &account{Status: statusRevoked, Created: h.now(), Day: h.now().UTC().Format(time.DateOnly)}
		rows = append(rows, change{row{key: fmt.Sprintf("%sweb/%032x", caspace.ACMEAccountRows, i)}, a})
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

func TestRevokedAccountWithoutOrdersIsKept(t *testing.T) {
	t.Parallel()
	h := newHouse(t)
	s, key := h.members[0], fmt.Sprintf("%sweb/%032x", caspace.ACMEAccountRows, 1)
	check(t, s.write(t.Context(), change{row{key: key}, &account{Status: statusRevoked, Created: h.now()}}))
	h.ahead.Store(int64(2 * idleAccountTTL))
	check(t, s.deleteIdleAccounts(t.Context()))
	if kv, err := s.space.Get(t.Context(), []byte(key), true); kv == nil || err != nil {
		t.Errorf("the account is gone: %v", err)
	}
}
