package memlimit

import (
	"io/fs"
	"math"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestLowestLimitApplies(t *testing.T) {
	t.Parallel()
	const unset = math.MaxInt64
	for name, c := range map[string]struct {
		runtime int64
		cgroup  uint64
		err     error
		want    int64
	}{
		"no cgroups":             {unset, 0, memlimit.ErrNoCgroup, 0},
		"no limit":               {unset, 0, memlimit.ErrNoLimit, 0},
		"a limit beyond int64":   {unset, math.MaxUint64, nil, 0},
		"an unreadable limit":    {9, 0, fs.ErrPermission, 9},
		"only the cgroup's":      {unset, 7, nil, 7},
		"the cgroup's is lower":  {9, 7, nil, 7},
		"the runtime's is lower": {5, 7, nil, 5},
	} {
		cgroup := func() (uint64, error) { return c.cgroup, c.err }
		if got := lowest(c.runtime, cgroup); got != c.want {
			t.Errorf("%s: got %d, want %d", name, got, c.want)
		}
	}
}
