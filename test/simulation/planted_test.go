package simulation

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/testutil/sample"
)

// seedsThatFind are, for each bug that a laboratory build can plant, a seed whose simulation finds it.
func seedsThatFind() map[faultinject.Bug]uint64 {
	return map[faultinject.Bug]uint64{faultinject.SkipSync: 1, faultinject.LocalRead: 1, faultinject.DropEvent: 1, faultinject.SplitBatch: 2, faultinject.Repropose: 6, faultinject.ForgetRevocation: 1, faultinject.TrustDisk: 3}
}

// laboratory builds this package's tests with the bugs in them, asleep.
func laboratory(t *testing.T) (binary string) {
	binary = filepath.Join(t.TempDir(), "laboratory")
	out, err := exec.Command("go", "test", "-tags", "laboratory", "-vet=off", "-ldflags=-s -w", "-c", "-o", binary, ".").CombinedOutput()
	if err != nil {
		t.Fatalf("build with planted bugs: %v\n%s", err, out)
	}
	return binary
}

// plantedAttempts is the number of seeds that may try to find a bug. A change of the program or of the
// simulation changes what a seed does, so the known seed may miss it.
const plantedAttempts = 200

// TestPlanted requires that a seed finds each bug. It begins with the seed that is known to find the
// bug, and at the full size with any seed.
func TestPlanted(t *testing.T) {
	binary := laboratory(t)
	for _, bug := range faultinject.Bugs() {
		t.Run(string(bug), func(t *testing.T) {
			t.Parallel()
			known, ok := seedsThatFind()[bug]
			if !ok {
				t.Fatal("no seed is known to find it")
			}

			first := sample.Pick(known, uint64(sample.Seed()))
			env := append(os.Environ(), "HOLDFAST_LAB_PLANT="+string(bug))
			for seed := first; seed < first+plantedAttempts; seed++ {
				var violations []string
				child(t, binary, env, batch{First: seed, Count: 1}, func(v verdict) { violations = v.Violations })
				if len(violations) > 0 {
					line, _, _ := strings.Cut(violations[0], "\n")
					t.Logf("found by seed %d, in attempt %d: %s", seed, seed-first+1, line)
					return
				}
			}
			t.Errorf("the %d seeds from %d on do not find it", plantedAttempts, first)
		})
	}
}
