package e2e

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestSharedResponsesMatchQueryAndState: answers are encoded once for all who ask the same, but nobody gets that of other parameters, or one from before a change.
func TestSharedResponsesMatchQueryAndState(t *testing.T) {
	t.Parallel()
	c := fixture.NewCrowdedService(t)
	for round := range 6 {
		failing := round / 2 // so each question is also asked without a change in between
		if failing > 0 {
			testkit.Check(t, c.Register(failing, "critical"))
		}
		for path, want := range map[string]struct {
			entries int
			begins  string
		}{
			"health/service/web":                           {50, `[{"Node":{`},
			"health/service/web?pretty":                    {50, "[\n"},
			"catalog/service/web":                          {50, `[{"ID":"","Node":"n00"`},
			"catalog/service/web?near=n07":                 {50, `[{"ID":"","Node":"n07"`},
			"health/service/web?passing":                   {50 - failing, ""},
			"health/service/web?tag=t1":                    {25, ""},
			"health/service/web?node-meta=rack:r1":         {10, ""},
			"health/service/web?filter=Node.Node%3D%3Dn03": {1, ""},
		} {
			var body strings.Builder
			var entries []any
			testkit.Check(t, c.Ask(http.MethodGet, "/v1/"+path, "", &body))
			testkit.Check(t, json.Unmarshal([]byte(body.String()), &entries))
			if len(entries) != want.entries || !strings.HasPrefix(body.String(), want.begins) {
				t.Fatalf("round %d, %s: got %d entries in %.60s, want %+v", round, path, len(entries), body.String(), want)
			}
		}
	}
}
