package clustercmd

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

func TestDrillHintNamesDataDirectory(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	err := printTakenOver(&out, &admintypes.TakenOver{}, "my data", true)
	if want := "`holdfast standby abandon --data-dir 'my data'`"; err != nil || !strings.Contains(out.String(), want) {
		t.Errorf("want %s, got %q and %v", want, out.String(), err)
	}
}
