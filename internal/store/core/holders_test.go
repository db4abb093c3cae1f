package core

import (
	"testing"

	"holdfast.dev/holdfast/internal/security/usage"
)

func TestFloodOfLeasesDoesNotHideOtherHolders(t *testing.T) {
	var table holds[int]
	flood, lock := Hold{By: usage.Caller{Name: "flood"}}, Hold{By: usage.Caller{Name: "lock"}}
	exists := func(id int) bool { return id != -2 }
	for id := range maxHolds + 1 {
		table.note(id, flood, exists)
	}
	table.note(-1, lock, exists)
	table.note(-2, lock, exists) // it has ended in the meantime
	table.note(0, lock, exists)
	if all := table.all(); len(all) != maxHolds*9/10+1 || all[-1] != lock || all[0] != lock {
		t.Errorf("got %d holds with %v and %v, want %d, with both of lock", len(all), all[-1], all[0], maxHolds*9/10+1)
	}
	table.verify(func(int) bool { return false })
	if len(table.byID)+len(table.byCaller) != 0 {
		t.Errorf("%d holds and %d callers remain, want none", len(table.byID), len(table.byCaller))
	}
}
