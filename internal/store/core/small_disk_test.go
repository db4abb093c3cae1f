package core

import (
	"sync/atomic"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

func TestDiskAlarmClearsOnASmallVolume(t *testing.T) {
	t.Parallel()
	var free atomic.Int64
	free.Store(200 << 20)
	m := start(t, func(o *Options) {
		o.FreeDisk = func() (int64, error) { return free.Load(), nil }
		o.DiskSize = func() int64 { return 256 << 20 }
	})
	m.put("a", "1")
	for _, mib := range []int64{127, 143, 144} {
		free.Store(mib << 20)
		m.pass(10 * time.Second)
		g := m.acquire()
		if raised := g.machine.HasAlarm(state.AlarmNoSpace); raised != (mib < 144) {
			t.Errorf("%d MiB are free, and the alarm is raised: %t", mib, raised)
		}
		g.release()
	}
}
