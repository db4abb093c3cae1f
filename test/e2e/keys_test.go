package e2e

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestStolenKeysOpenNothingAfterRotation replaces the KEKs and data keys of three members with one command, and
// then kills all members in the middle of a second rotation.
func TestStolenKeysOpenNothingAfterRotation(t *testing.T) {
	t.Parallel()
	l := fixture.NewLoadedCluster(fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3)))
	var stolen []*fixture.StolenKeys
	for i := range l.Members {
		stolen = append(stolen, l.Steal(i))
	}
	l.Must("rotate", "kek", "--all-members")
	for i, s := range stolen {
		s.OpensNoFile()
		s.OpensNoKeyring(l.KeyFile(i))
	}

	again := l.Steal(0)
	l.Must("rotate", "data-keys", "--no-wait", "--rate", "16KiB", l.At(0))
	if l.MustKeysOf(0).Reencryption == nil {
		t.Log("the rotation has finished before the members were killed")
	}
	l.RestartAll()
	if !l.AwaitRotation(0, again.Generation) {
		t.Fatalf("the member has exited:\n%s", l.Members[0].Log.Tail())
	}
	again.OpensNoFile()
	l.NothingLost(l.All()...)
}
