package rebuild

import (
	"context"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/state"
)

// RefuseRival is exported for the external tests.
func RefuseRival(ctx context.Context, c config.Cluster, deployment, dataDir string) error {
	return refuseRival(ctx, c, deployment, dataDir)
}

func TestOnlyMajorityOfListedHostsSeeds(t *testing.T) {
	t.Parallel()
	for names, want := range map[string]bool{"a": false, "a,": false, "a,a": false, "a,x,y": false, "a,c": true} {
		var members []state.Member
		for name := range strings.SplitSeq(names, ",") {
			members = append(members, state.Member{Name: name})
		}
		if got := hasMajority(config.Cluster{Members: []string{"a", "b", "c"}}, members); got != want {
			t.Errorf("members %q: got %v, want %v", names, got, want)
		}
	}
}

func TestRestoredClusterYieldsToOtherWriter(t *testing.T) {
	t.Parallel()
	const own, origin, other = 1, 2, 3
	restore := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	before, after := restore.Add(-time.Hour), restore.Add(time.Second)
	for name, c := range map[string]struct {
		writer        backupplan.Relative
		known         time.Time
		rival, recent bool
	}{
		"lost long ago":       {writer: backupplan.Relative{ID: origin, Seen: before}},
		"lost just now":       {writer: backupplan.Relative{ID: origin, Seen: restore}, recent: true},
		"still running":       {writer: backupplan.Relative{ID: origin, Seen: after}, rival: true},
		"promoted standby":    {writer: backupplan.Relative{ID: other, Seen: after, Deployments: []string{"own"}}, rival: true},
		"read-only":           {writer: backupplan.Relative{ID: origin, Seen: after, Header: backupfile.Info{Replaced: true}}},
		"another deployment":  {writer: backupplan.Relative{ID: other, Seen: after, Deployments: []string{"foreign"}}},
		"its clock was ahead": {writer: backupplan.Relative{ID: origin, Seen: after.Add(time.Hour)}, known: after.Add(time.Hour)},
	} {
		restored := &backup.Suspension{Schedule: backup.Schedule{Log: 5 * time.Second}, Cluster: origin, Since: restore, Known: c.known}
		rival, recent := otherWriter(backupplan.Lineage{&c.writer}, restored, own, "own", restore.Add(2*time.Second))
		if (rival != nil) != c.rival || recent != c.recent {
			t.Errorf("%s: rival %t and recent %t, want %t and %t", name, rival != nil, recent, c.rival, c.recent)
		}
	}
}
