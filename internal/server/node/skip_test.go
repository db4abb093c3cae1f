package node_test

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestSkipEntry: the flag is refused if its entry cannot be skipped; otherwise the member waits for the entry. Package state tests the skip itself.
func TestSkipEntry(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Start()
	_, err := inprocess.Dial(t, m).Put(inprocess.Context(t), "a", "1")
	testkit.Check(t, err)
	m.Stop()
	for text, want := range map[string]string{
		"812": "--skip-entry: invalid entry ID", "1:00000000000000ff": "cannot skip an entry that has already been applied",
	} {
		m.Config.SkipEntry = text
		m.StartFails(want)
	}
	m.Config.SkipEntry = "1000000:00000000000000ff"
	m.Start()
	m.AwaitLog("a Raft log entry will be skipped")
}
