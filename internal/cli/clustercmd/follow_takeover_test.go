package clustercmd

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestAbandonHintNamesDataDirectory(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	err := printTakenOver(&out, &admintypes.TakenOver{}, "my data", true)
	if want := "`holdfast standby abandon --data-dir 'my data'`"; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("want %s, got %q and %v", want, out.String(), err)
	}
}

func TestAbandonHintIsSafeAfterFailback(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	err := printTakenOver(&out, &admintypes.TakenOver{Former: "b", Complete: true}, "data", true)
	if want := "undo this promotion and return to cluster b"; err != nil || !strings.Contains(out.String(), want) || strings.Contains(out.String(), "drill") {
		t.Errorf("want %q and no advice for drills, got %q and %v", want, out.String(), err)
	}
}

func TestFailoverThatLosesWritesMentionsRevocations(t *testing.T) {
	t.Parallel()
	for _, taken := range []admintypes.TakenOver{{}, {Diverged: true}, {Complete: true}} {
		var out strings.Builder
		err := printTakenOver(&out, &taken, "data", true)
		if got := strings.Contains(out.String(), "repeat the revocations"); err != nil || got == taken.Complete {
			t.Errorf("%+v: got %v and the output:\n%s", taken, err, &out)
		}
	}
}
