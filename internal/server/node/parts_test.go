package node_test

import (
	"reflect"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

// A part that is given a component before that component is open keeps a nil pointer.
func TestPartsHaveTheOpenComponents(t *testing.T) {
	t.Parallel()
	for mode, m := range map[string]*inprocess.Member{"server": inprocess.NewServer(t, "one"), "etcd": inprocess.NewEtcd(t, 1)[0]} {
		m.Start()
		components, compared := reflect.ValueOf(m.Node.Member).Elem(), 0
		for _, p := range m.Node.PartsForTest() {
			part := reflect.Indirect(reflect.ValueOf(p))
			if !part.IsValid() || mode == "etcd" && part.Type().String() == "deployment.Host" { // which has no list to follow
				continue
			}
			for field, got := range part.Fields() {
				want := components.FieldByName(field.Name)
				if want.IsValid() && want.Type() == field.Type && field.Type.Kind() == reflect.Pointer {
					if compared++; got.Pointer() != want.Pointer() {
						t.Errorf("%s: %s.%s is %#x, want the member's component at %#x", mode, part.Type(), field.Name, got.Pointer(), want.Pointer())
					}
				}
			}
		}
		if compared < 20 {
			t.Errorf("%s: compared %d fields, want at least 20", mode, compared)
		}
	}
}
