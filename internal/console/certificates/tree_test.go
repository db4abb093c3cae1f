package certificates

import (
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

func TestTree(t *testing.T) {
	t.Parallel()
	rows := tree([]pkitypes.Info{
		{Name: "root", Mode: pkitypes.ModeRoot},
		{Name: "services", Mode: pkitypes.ModeRoot},
		{Name: "admin", Mode: pkitypes.ModeRole},
		{Name: "corp", Mode: pkitypes.ModeExternal, Issuer: "CN=Corp"},
		{Name: "orphan", Mode: pkitypes.ModeInternal, Above: "services.0"},
		{Name: "pending", Mode: pkitypes.ModeExternal, Waiting: true},
		{Name: "plant", Mode: pkitypes.ModeExternal, Issuer: "CN=Corp"},
		{Name: "web", Mode: pkitypes.ModeInternal, Above: "services"},
	})
	for filter, want := range map[string][]string{
		"":      {"root", "-admin", "services", "-web", "/CN=Corp", "-corp", "-plant", "orphan", "pending"},
		"PLANT": {"/CN=Corp", "-plant"},
		"none":  nil,
	} {
		var got []string
		for _, row := range filterTree(rows, filter) {
			got = append(got, strings.Repeat("-", row.Depth)+row.Name)
		}
		if !slices.Equal(got, want) {
			t.Errorf("filter %q: got %v, want %v", filter, got, want)
		}
	}
}
