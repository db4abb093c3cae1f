package backup

import (
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
)

func TestSuccessorMissesNoFileOfFormerCluster(t *testing.T) {
	t.Parallel()
	successor := scheduledLeader(t).copyData()()
	successor.o.Cluster++
	successor.until("its own full backup", successor.covered)
	if p := successor.Progress(); !p.Missing.IsZero() {
		t.Errorf("nothing has disappeared: %+v", p)
	}
}

// TestFilesThatAreGone: where somebody has removed the backups, or a disk is not mounted, the next whole state comes at once, and
// status says what is missing until it is there again or somebody sets the schedule anew.
func TestFilesThatAreGone(t *testing.T) {
	t.Parallel()
	l := newLeader(t)
	const day = 86400
	if _, err := l.SetSchedule(t.Context(), l.o.System, backuptypes.ScheduleRequest{To: "place", Every: day, Log: 1, Keep: day}); err != nil {
		t.Fatal(err)
	}
	covered := l.covered
	l.until("the first state", covered)
	if p := l.Progress(); !p.Missing.IsZero() {
		t.Errorf("nothing is gone: %+v", p)
	}
	former := l.store.clear()
	l.append(3)
	l.until("another state", func() bool { return l.store.states() == 1 && covered() })
	if p := l.Progress(); p.Missing.IsZero() || p.Failed != "" {
		t.Errorf("a state is gone: %+v", p)
	}
	l.log.Depose()
	l.RunDue(t.Context())
	l.log.Elect()
	l.until("the next leader", covered)
	if p := l.Progress(); p.Missing.IsZero() {
		t.Error("the next leader does not know")
	}
	l.store.add(former)
	l.until("it is mounted again", func() bool { return l.Progress().Missing.IsZero() })
}
