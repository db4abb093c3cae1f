package clustercmd

import (
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestFindMember(t *testing.T) {
	t.Parallel()
	members := []admintypes.StatusMember{
		{ID: admintypes.HexID(0xa1), Name: "one"}, {ID: admintypes.HexID(0xb2), Name: "twin"}, {ID: admintypes.HexID(0xc3), Name: "twin"},
		{ID: admintypes.HexID(0xd4)}, {ID: admintypes.HexID(0xe5), Name: "c3"},
	}
	for given, want := range map[string]uint64{
		"one": 0xa1, "a1": 0xa1, admintypes.HexID(0xd4): 0xd4, "B2": 0xb2,
		"": 0, "on": 0, "twin": 0, "c3": 0, // no member, or more than one
	} {
		m, err := findMember(members, given)
		if (err == nil) != (want != 0) || err == nil && m.ID != admintypes.HexID(want) {
			t.Errorf("%q: got %q, %v", given, m.ID, err)
		}
	}
}
