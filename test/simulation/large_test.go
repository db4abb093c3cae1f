package simulation

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// storedValue returns the bytes that a client writes for a value of the history. Clients number
// their values. Every fifth value is padded to a size that belongs in a blob file, and every 50th
// to a size that makes the log reserve its next segment. The history and the trace contain only the
// short form.
func storedValue(value string) []byte {
	if !strings.HasSuffix(value, "0") && !strings.HasSuffix(value, "5") {
		return []byte(value)
	}
	sum := sha256.Sum256([]byte(value))
	size := storage.MaxInlineValue + 1 + int(sum[0])
	if strings.HasSuffix(value, "25") || strings.HasSuffix(value, "75") {
		size = 34 << 10
	}
	return append([]byte(value+"|"), bytes.Repeat(sum[:], size/len(sum)+1)...)[:size]
}

// observedValue reverses storedValue. For any other bytes, it returns a value that no client has
// written, which the history checker reports.
func observedValue(stored []byte) string {
	value, _, _ := bytes.Cut(stored, []byte("|"))
	if !bytes.Equal(stored, storedValue(string(value))) {
		return fmt.Sprintf("%d corrupt bytes that begin with %.12q", len(stored), stored)
	}
	return string(value)
}

// formatMarker is part of the name of the file with which the storage engine enables blob files.
const formatMarker = "marker.format-version"

// trapRaise makes a starting member crash during or soon after its raise to LargeValueLevel.
func (m *member) trapRaise(level uint32, rng *rand.Rand) {
	w := m.w
	if !w.plan.RaiseTraps || w.over || level >= state.LargeValueLevel || m.knows() < state.LargeValueLevel {
		return
	}
	// The raise itself takes three operations. The later ones belong to the next flush.
	left := 1 + rng.IntN([]int{3, 16}[rng.IntN(2)])
	m.disk.set(&trap{class: opState, kind: trapKind(rng.IntN(2)), left: left, seed: rng.Uint64(), from: formatMarker, raise: true})
}

// TestLargeValues checks that a simulation reaches blob files, reserved segments and crashes around
// the raise to LargeValueLevel, and that it is still reproducible.
func TestLargeValues(t *testing.T) {
	// Whether a seed reaches every case changes with the program, so several seeds may try.
	for seed := uint64(9); seed < 50; seed++ {
		p := planOf(seed)
		p.Duration, p.Members, p.Sealed, p.Pause = 4*time.Minute, 3, true, time.Second
		p.Level, p.Knows, p.Upgraded, p.RaiseTraps = state.LargeValueLevel-1, state.MaxLevel, false, true
		p.Clients = []string{"whole", "register", "set", "consul", "compact"}
		p.Faults = slices.DeleteFunc(p.Faults, func(f scheduled) bool { return f.At < time.Minute || f.At > p.Duration-30*time.Second })
		r := simulate(t, p, nil, nil)
		for _, v := range r.violations {
			t.Errorf("seed %d: %s", seed, v)
		}
		if s := r.stats; s.BlobFiles == 0 || s.BlobRewrites == 0 || s.Reserved == 0 || s.RaiseTraps == 0 {
			t.Logf("seed %d lacks a case: %s", seed, s)
			continue
		}
		if again := simulate(t, p, nil, nil); r.hash != again.hash {
			t.Errorf("seed %d: two runs have the trace hashes %s and %s", seed, r.hash, again.hash)
		}
		return
	}
	t.Error("no seed reaches every case")
}

// TestReservedFile checks the model of a file that is reserved as on Linux: the allocation needs
// space but does not change the size, and a write past the end leaves zeros.
func TestReservedFile(t *testing.T) {
	const size = 10 * blockSize
	d := newDisk()
	f, err := d.Create("/file", "")
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Preallocate(0, size); err != nil || len(d.root.children["file"].data) != 0 {
		t.Errorf("the allocation has failed or changed the size: %v", err)
	}
	if err := seal.ReserveStream(d, "/file", size); err != nil {
		t.Fatal(err)
	}
	d.lose(1, 100)
	if !bytes.Equal(d.root.children["file"].data, make([]byte, size)) {
		t.Errorf("the reserved file does not consist of %d zeros", size)
	}
	d.setLimit(size / 2)
	if err := seal.ReserveStream(d, "/other", size); !errors.Is(err, errNoSpace) {
		t.Errorf("reserving space on a full disk: %v", err)
	}
}
