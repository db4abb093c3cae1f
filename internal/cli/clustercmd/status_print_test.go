package clustercmd

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
)

func TestProblemHasOneLineForEachChoiceAndItsManual(t *testing.T) {
	t.Parallel()
	s := new(admintypes.Status)
	s.Report(problem.NoLeader, "a\x1b[2J is down", "start it\nor remove it")
	s.Report(problem.Drill, "this is a drill", "stop it")
	var got strings.Builder
	if err := printProblems(&got, s); err != nil {
		t.Fatal(err)
	}
	const want = `problems:
  ! "a\x1b[2J is down"
    start it
    or remove it
    more about no-leader: docs/cluster/alerts.md#no-leader
`
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &got, want)
	}
}
