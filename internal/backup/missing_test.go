package backup

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/testutil/testkit"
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

func TestUnmountedDirectoryIsNotCreated(t *testing.T) {
	t.Parallel()
	l, point := newLeader(t), filepath.Join(t.TempDir(), "mnt")
	l.open = openDestination
	to := filepath.Join(point, "backups")
	_, err := l.SetSchedule(t.Context(), l.o.System, backuptypes.ScheduleRequest{To: to, Every: 3600, Log: 1, Keep: 3600})
	testkit.Check(t, err)
	l.until("a full backup in the directory that the schedule created", l.covered)
	base := l.Progress().Base

	testkit.Check(t, os.Rename(point, point+".share"))
	l.restart()
	l.append(1)
	l.until("a failure or a backup", func() bool { return l.Progress().Failed != "" || l.covered() })
	if failed := l.Progress().Failed; !strings.Contains(failed, to) {
		t.Errorf("got the failure %q, want it to name %s", failed, to)
	}
	if err := l.chain.store.Put(t.Context(), "file", strings.NewReader("")); err == nil {
		t.Error("a write succeeded, want an error")
	}
	if _, err := os.Stat(point); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("got %v, want nothing beneath the mount point", err)
	}

	testkit.Check(t, os.Rename(point+".share", point))
	l.until("backups after the mount", l.covered)
	if got := l.Progress().Base; got != base || len(l.problems()) > 0 {
		t.Errorf("got the full backup %s and the problems %q, want %s and no problem", got, l.problems(), base)
	}
}

func TestFilesBeneathMountPointAreForgottenOnlyForCompleteChain(t *testing.T) {
	t.Parallel()
	for _, complete := range []bool{false, true} {
		l := scheduledLeader(t)
		first := l.writeCovered()
		l.writeCovered()
		share := l.store.clear()
		l.restart()
		l.until("a full backup beneath the mount point", func() bool { return l.store.states() == 1 && l.covered() })
		stray, _ := backupfile.ParseName(l.Progress().Base)

		l.store.clear()
		if !complete {
			delete(share, first)
		}
		l.store.add(share)
		l.writeCovered()
		if missing := l.Progress().Missing; !complete && !missing.Equal(stray.Time) {
			t.Errorf("broken chain: the missing backup is from %v, want %v", missing, stray.Time)
		}
		if !complete {
			continue
		}
		if p := l.Progress(); len(l.problems()) > 0 || len(p.Rivals) > 0 || p.Gap != nil {
			t.Errorf("complete chain: got the problems %q and %+v, want no problem", l.problems(), p)
		}
		l.store.clear()
		l.writeCovered()
		if l.Progress().Missing.IsZero() {
			t.Error("the chain that returned was deleted, want it to be reported")
		}
	}
}
