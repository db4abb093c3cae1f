package consulapi

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/diskspace"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/state"
)

func TestMissingSpaceIs507AndOverloadIs429(t *testing.T) {
	t.Parallel()
	l := start(t, nil)
	for f, want := range map[*fault.Error]int{
		// A client agent decodes this fault from the response of a server of any release.
		fault.New(fault.Exhausted, "database space exceeded"): http.StatusInsufficientStorage,

		state.ErrNoSpace.WithHint("a prefix"): http.StatusInsufficientStorage,
		diskspace.ErrFull:                     http.StatusInsufficientStorage,
		access.ErrFull:                        http.StatusInsufficientStorage,
		fault.ErrTooManyRequests:              http.StatusTooManyRequests,
	} {
		l.dir.mu.Lock()
		l.dir.err = fmt.Errorf("deeper: %w", f)
		l.dir.mu.Unlock()

		for path, body := range map[string]string{
			"/v1/kv/x":             "v",
			"/v1/txn":              `[{"KV":{"Verb":"set","Key":"x"}}]`,
			"/v1/session/create":   "{}",
			"/v1/catalog/register": `{"Node":"n","Address":"10.0.0.1"}`,
		} {
			if a := l.do("PUT", path, body); a.status != want || !strings.HasPrefix(a.body, f.Reason) {
				t.Errorf("%s answers %d %q, want %d %q", path, a.status, a.body, want, f.Reason)
			}
		}
	}
}
