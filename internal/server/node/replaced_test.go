package node_test

import (
	"errors"
	"os"
	"testing"

	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestMemberExitsWithoutItsDirectory(t *testing.T) {
	t.Parallel()
	for _, m := range []*inprocess.Member{inprocess.NewEtcd(t, 1)[0], inprocess.NewConsul(t, "one")} {
		m.Start()
		testkit.Check(t, os.Rename(m.Config.DataDir, m.Config.DataDir+".moved"))
		if err := m.Wait(); !errors.Is(err, datadir.ErrReplaced) {
			t.Errorf("%s: got %v, want ErrReplaced", m.Config.Mode, err)
		}
	}
}
