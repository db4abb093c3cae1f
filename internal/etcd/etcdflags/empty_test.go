package etcdflags

import (
	"reflect"
	"testing"
)

// Holdfast's own flags follow etcd's convention, under which units pass variables that may be empty.
func TestEmptyOwnFlagIsRefusedOrLikeAMissingFlag(t *testing.T) {
	t.Parallel()
	absent := mustParse(t).Config
	for _, f := range ownFlags() {
		if f.class != honoured {
			continue
		}
		r, err := (&call{args: []string{"--" + f.name + "="}}).parse()
		if err == nil && !reflect.DeepEqual(r.Config, absent) {
			t.Errorf("an empty --%s is accepted, and differs from a missing flag", f.name)
		}
	}
}
