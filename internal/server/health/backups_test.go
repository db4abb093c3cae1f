package health

import (
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/store/state"
)

// TestBackupNeeds: what status says of the backups of a schedule.
func TestBackupNeeds(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 5, 1, 12, 0, 0, 0, time.UTC)
	long := now.Add(-time.Hour)
	for name, test := range map[string]struct {
		progress *backuptypes.Progress
		want     []string
	}{
		"no leader":          {nil, nil},
		"all is well":        {&backuptypes.Progress{State: long, Covered: now}, nil},
		"it fails for a bit": {&backuptypes.Progress{Covered: now, Failed: "full", Since: now}, nil},
		"it fails for long":  {&backuptypes.Progress{Covered: long, Failed: "full", Since: long}, []string{"are failing: full; writes since 2026-05-01 11:00"}},
		"files are gone":     {&backuptypes.Progress{Covered: now, Missing: long}, []string{"the backup taken at 2026-05-01 11:00:00 UTC is missing from /mnt/b"}},
		"both":               {&backuptypes.Progress{Covered: long, Failed: "full", Since: long, Missing: long}, []string{"is missing", "are failing: full"}},
	} {
		needs := backupNeeds(&backuptypes.Status{Schedule: &backuptypes.ScheduleView{To: "/mnt/b", Log: 5}, Progress: test.progress}, now)
		if len(needs) != len(test.want) {
			t.Errorf("%s: %+v", name, needs)
			continue
		}
		for i, want := range test.want {
			if !strings.Contains(needs[i].What, want) {
				t.Errorf("%s: %q, want %q", name, needs[i].What, want)
			}
		}
	}
}

func TestLostWritesAreAProblem(t *testing.T) {
	t.Parallel()
	first, second := backuptypes.HistorySummary{Cluster: "c1", History: 1}, backuptypes.HistorySummary{Cluster: "c1", History: 2}
	for want, lost := range map[string][]backuptypes.HistorySummary{
		"--cluster c1 --history " + first.History.String(): {first},
		"--cluster CLUSTER --history HISTORY":              {first, second},
	} {
		a := assessment{Status: &admintypes.Status{}}
		a.assessLostWrites(nil)
		a.assessLostWrites(lost)
		if len(a.Needs) != 1 || !strings.Contains(a.Needs[0].What, lost[len(lost)-1].String()) || !strings.Contains(a.Needs[0].Remedy, want) {
			t.Fatalf("got %+v, want one problem that names %v and recommends %q", a.Needs, lost, want)
		}
		// A restore carries over nothing from a competing history.
		if remedy := a.Needs[0].Remedy; !strings.Contains(remedy, "repeat this cluster's later revocations") {
			t.Errorf("the remedy relies on the restore to keep revocations: %s", remedy)
		}
	}
}

func TestVoterWithoutTheBackupsIsAProblem(t *testing.T) {
	t.Parallel()
	working := backuptypes.Progress{Base: "file"}
	for name, c := range map[string]struct {
		progress backuptypes.Progress
		learner  bool
		problems int
	}{
		"voter":                      {progress: working, problems: 1},
		"learner":                    {progress: working, learner: true},
		"the leader is affected too": {progress: backuptypes.Progress{Base: "file", Failed: "not mounted"}},
	} {
		a := &assessment{
			Status:  &admintypes.Status{},
			members: []state.Member{{ID: 1, Name: "stopped"}, {ID: 2, Name: "late", Learner: c.learner}},
			reports: map[string]*memberReport{admintypes.HexID(2): {BackupDirectory: "not there"}},
		}
		a.assessDirectory(&backuptypes.Status{Schedule: &backuptypes.ScheduleView{To: "/mnt/b"}, Progress: &c.progress})
		if len(a.Needs) != c.problems {
			t.Errorf("%s: got %+v, want %d problems", name, a.Needs, c.problems)
		}
	}
}
