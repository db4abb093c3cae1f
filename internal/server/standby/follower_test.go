package standby

import (
	"os"
	"testing"

	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestStandbyExitsWithoutItsDirectory(t *testing.T) {
	t.Parallel()
	h := standbyOf(newHost(t, "one").serve(), "standby")
	must(t, os.Rename(h.Config.DataDir, h.Config.DataDir+".moved"))
	testkit.Until(t, "the standby exits", func() bool { return len(h.ended) > 0 })
	result := <-h.ended
	h.cancel()
	h.cancel, h.ended = nil, nil
	wantError(t, result.err, datadir.ErrReplaced)
}
