package upgrade

import (
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/sample"
)

// release is a released version, with which today's members have to form a cluster.
type release struct {
	commit    string
	level     int  // its highest feature level
	schedules bool // it has scheduled backups
}

var (
	preview1   = release{"9c6d4d84428527ff49e53f9cee3a13a7709a83a4", 2, false}
	preview2   = release{"c21bc77a61c13d752eec8cfe0c00e47d107fe8e3", 6, true}
	preview3   = release{"5cc28946a6901a3ff2fbda52213b55fd44706ed0", 9, true}
	candidate1 = release{"755b44deff4280a448145d279238078734dd2cbe", 10, true}
	candidate2 = release{"7679efd1624a2435a9b3cc4ab39046af3cd839a3", 11, true}
	candidate3 = release{"2273953747c56115262a0378ef5ff8e033e8c45c", 12, true}

	releases = []release{preview1, preview2, preview3, candidate1, candidate2, candidate3}
)

// recentReleases returns the last release. If today's feature level is that release's, it adds the
// last release with a lower level, so that a test also finishes an upgrade.
func recentReleases() []release {
	last := releases[len(releases)-1]
	if last.level < int(state.MaxLevel) {
		return []release{last}
	}
	first := slices.IndexFunc(releases, func(r release) bool { return r.level == last.level })
	return []release{releases[first-1], last}
}

// sampledReleases returns the recent releases, or all releases at the full size. Each costs a build.
func sampledReleases() []release { return sample.Pick(recentReleases(), releases) }

// eachRecentRelease runs test in parallel for each of recentReleases.
func eachRecentRelease(t *testing.T, test func(*testing.T, release)) {
	t.Helper()
	for _, release := range recentReleases() {
		t.Run(release.commit[:7], func(t *testing.T) {
			t.Parallel()
			test(t, release)
		})
	}
}

// TestScenariosOfEachRelease runs the scenarios that depend on what a release has or lacks.
func TestScenariosOfEachRelease(t *testing.T) {
	t.Parallel()
	for _, r := range sampledReleases() {
		for _, s := range []struct {
			name    string
			applies bool
			run     func(*testing.T, release)
		}{
			{"failover works in both directions", r.level >= candidate3.level, failOverAcrossReleases},
			{"commands work in both directions", r.level >= preview3.level && !testing.Short(), exchangeCommands},
			{"key rotation needs the upgrade", r.level < int(state.SealLevel), rotationNeedsUpgrade},
			{"new features work or need the upgrade", r == preview1, newFeaturesWorkOrNeedUpgrade},

			// This is the last release that has neither subjects nor ACLs.
			{"subjects need the upgrade", r == preview2, subjectsNeedUpgrade},
			{"ACLs need the upgrade", r == preview2, aclsNeedUpgrade},

			// This is the last release whose gossip keys travel only by gossip.
			{"agents keep gossiping", r == preview3, rollAgents},
		} {
			if !s.applies {
				continue
			}
			t.Run(r.commit[:7]+"/"+s.name, func(t *testing.T) {
				t.Parallel()
				s.run(t, r)
			})
		}
	}
}
