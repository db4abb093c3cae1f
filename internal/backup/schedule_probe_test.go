package backup

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/fault"
)

func TestErrorOfAnObjectStoreIsNotBlamedOnFilePermissions(t *testing.T) {
	t.Parallel()
	l := newBucketLeader(t)
	l.intercept.Store(new(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodPut {
			return false
		}
		w.WriteHeader(http.StatusInsufficientStorage)
		fmt.Fprint(w, "<Error><Code>StorageFull</Code><Message>no space</Message></Error>")
		return true
	}))
	_, err := l.ChangeSchedule(t.Context(), l.o.System, backuptypes.ScheduleChange{To: "s3://bucket/other"})
	if hint := fault.From(err).Hint; !strings.Contains(hint, "no space") || strings.Contains(hint, "writable") {
		t.Errorf("got %v with the hint %q, want the store's message and no advice on file permissions", err, hint)
	}
}
