package applycmd

import (
	"io"
	"reflect"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/cli/accesscmd"
	"holdfast.dev/holdfast/internal/server/subjects"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestExportRecognizesAnyService(t *testing.T) {
	t.Parallel()
	for _, want := range []accesscmd.Shorthand{{AnyService: true}, {AnyService: true, Sessions: true}, {Discover: true, Sessions: true}} {
		permissions, err := want.Permissions(io.Discard, "")
		testkit.Check(t, err)
		stored, err := subjects.Preview(admintypes.AccessAdd{Name: "nomad", Permissions: permissions})
		testkit.Check(t, err)
		if got := exportSubject(stored.Permissions); !reflect.DeepEqual(got, subjectEntry{Shorthand: want}) {
			t.Errorf("exported %+v, want %+v", got, want)
		}
	}
}
