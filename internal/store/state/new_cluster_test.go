package state

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// A JWT names the auth revision at which it was signed, and the lost period had later revisions than
// the backup.
func TestRestoreInvalidatesTokensOfTheLostPeriod(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for _, text := range []string{"user-add root p", "user-grant root root", "user-add alice p", "auth-on"} {
		b.must(parse(text).request())
	}
	lost := b.machine.Auth().Revision() + 5

	testkit.Check(t, NewCluster(b.engine, 78, threeMembers()[0], func(revision int64) int64 { return revision + 100 }))
	b.reopen()

	auth := b.machine.Auth()
	if auth.SamePassword("alice", lost) {
		t.Error("a token from the lost period is valid")
	}
	if !auth.SamePassword("alice", auth.Revision()) {
		t.Error("a token from after the restore is invalid")
	}
}
