package logs

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
)

func TestEachChoiceOfFatalErrorHasItsOwnLine(t *testing.T) {
	t.Parallel()
	l, out := open(t, config.Log{Format: "text"})
	err := fault.New(fault.Conflict, "no key").WithHint("add one of these flags:\n  - --first\n  - --second")

	Fatal(t.Context(), l.Logger, "stopping", err)

	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	want := []string{"choice: --first", "choice: --second", `stopping error="no key" hint=`}
	if len(lines) != len(want) {
		t.Fatalf("got the lines %q, want %d", lines, len(want))
	}
	for i, line := range lines {
		if !strings.Contains(line, want[i]) {
			t.Errorf("line %d is %q, want %q in it", i+1, line, want[i])
		}
	}
}
