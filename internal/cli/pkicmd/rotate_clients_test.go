package pkicmd

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// The hint for clients with the root in a file names --apply until the rotation is applied.
func TestRootExchangeNamesNextStep(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		r    pkitypes.Rotation
		next string
	}{
		{pkitypes.Rotation{Phase: pkitypes.Staged, NewRoot: true}, "--apply"},
		{pkitypes.Rotation{Phase: pkitypes.Applied, NewRoot: true, PreviousServed: true}, "--finish"},
		{pkitypes.Rotation{PreviousServed: true}, "--finish"},
	} {
		c.r.Clients = []string{"EST clients of web"}
		var b strings.Builder
		if printPinning(&b, &c.r); !strings.Contains(b.String(), "then run `holdfast rotate ca "+c.next+"`") {
			t.Errorf("%+v: %q does not continue with %s", c.r, b.String(), c.next)
		}
	}
	var p rotationPlan
	if p.planPinning(&pkitypes.Rotation{Clients: []string{"EST clients of web"}}); !strings.Contains(p.items[0].Text, "then run `holdfast rotate ca --apply`") {
		t.Errorf("the plan for a new rotation says %q", p.items[0].Text)
	}
}
