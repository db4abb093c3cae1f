package datadir

import (
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/testutil/providertest"
)

// TestGeneratedSlotSequences applies random changes, outages and restarts to a real directory.
// SLOT_SEEDS sets the number of sequences.
func TestGeneratedSlotSequences(t *testing.T) {
	t.Parallel()
	seeds, _ := strconv.Atoi(os.Getenv("SLOT_SEEDS"))
	for seed := range max(seeds, 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			w := newSlotWorld(t, seed)
			for range 30 {
				w.step()
				w.checkPromises()
			}
		})
	}
}

// slotWorld is a member with three keys of one cloud account and a key file to choose from.
type slotWorld struct {
	*keyed
	random    *rand.Rand
	cloud     providertest.Cloud
	locations []string          // the last one is the key file
	cloudKey  map[string]string // by location
	list      string            // the file that holds the source's list
	local     string            // the key file
	promised  map[string]bool   // locations that were reported as working, and have been listed since
}

func newSlotWorld(t *testing.T, seed int) *slotWorld {
	w := &slotWorld{random: rand.New(rand.NewPCG(uint64(seed), 0)), cloudKey: map[string]string{}, promised: map[string]bool{}}
	for _, key := range []string{"a", "b", "c"} {
		at := w.cloud.Plugin(t, key)
		w.locations, w.cloudKey[at] = append(w.locations, at), key
	}
	w.keyed = newKeyed(t, func(key string) {
		if w.list, w.local = key, key+"-local"; seed%2 == 1 { // the member cannot replace its source
			w.list += "-data"
			check(t, os.Symlink(w.list, key))
		}
		writeKey(t, w.local+"-copy", newKeyText())
		check(t, os.Link(w.local+"-copy", w.local))
		w.locations = append(w.locations, "file:"+w.local)
		w.writeList(t)
	})
	w.reopen()
	return w
}

func (w *slotWorld) writeList(t *testing.T) {
	var lines []string
	for _, i := range w.random.Perm(len(w.locations))[:1+w.random.IntN(3)] {
		lines = append(lines, w.locations[i])
	}
	t.Log("the source lists", lines)
	writeKey(t, w.list, strings.Join(lines, "\n"))
}

// reopen restarts the member without its periodic test, so that the seed determines the sequence.
func (w *slotWorld) reopen() {
	w.restart(false)
	w.offline, w.keys.running = false, true
}

func (w *slotWorld) opens(kek string) error {
	c := *w.config
	c.Seal.KEK = kek
	_, err := Peek(&c, Env{FS: vfs.Default, Log: slog.New(slog.DiscardHandler)})
	return err
}

// opensAlone tries a location after its outage has ended and all other keys have been disabled.
func (w *slotWorld) opensAlone(at string) error {
	if w.cloudKey[at] == "" {
		return w.opens(at + "-copy")
	}
	w.cloud.Only(w.cloudKey[at])
	defer w.cloud.Only("")
	return w.opens(at)
}

func (w *slotWorld) try(r request) bool {
	if r.To == "file:"+w.local { // the request would create another key in a missing file
		w.set(r.To, providertest.Enabled)
	}
	s, err := w.Keys().Do(w.t.Context(), r)
	w.t.Logf("%s %s %d: %v; slots %+v", r.Op, r.To, r.Slot, err, w.ring.Slots())
	return err == nil && s.Pending == nil
}

func (w *slotWorld) step() {
	at, before := w.locations[w.random.IntN(len(w.locations))], w.ring.Slots()
	pending, _ := w.keys.pending()
	removable := pending.Replaces
	switch w.random.IntN(12) {
	case 0, 1:
		if w.try(request{Op: admintypes.SealRotateKEK, To: at}) {
			check(w.t, w.opensAlone(at))
		}
		return
	case 2:
		w.try(request{Op: admintypes.SealRotateKEK})
		return
	case 3:
		id := before[w.random.IntN(len(before))].ID
		w.try(request{Op: admintypes.SealRemoveSlot, Slot: id})
		removable = append(removable, id)
	case 4:
		w.try(request{Op: admintypes.SealAddSlot, To: at})
	case 5:
		w.try(request{Op: admintypes.SealRotateData})
	case 6, 7:
		w.writeList(w.t)
	case 8:
		if w.opens(w.config.Seal.KEK) == nil {
			w.t.Log("restart")
			w.reopen()
		}
	case 9:
		for _, at := range w.locations {
			w.set(at, providertest.Enabled)
		}
	default:
		w.set(at, providertest.KeyState(1+w.random.IntN(3)))
	}
	w.try(request{Op: admintypes.SealStatus})
	for _, s := range before {
		kept := slices.ContainsFunc(w.ring.Slots(), func(now seal.Slot) bool { return now.ID == s.ID && now.KEKID == s.KEKID })
		if !kept && !slices.Contains(removable, s.ID) {
			w.t.Fatalf("slot %d was removed or overwritten without a request", s.ID)
		}
	}
}

func (w *slotWorld) set(at string, state providertest.KeyState) {
	if w.t.Log(at, "has state", state); w.cloudKey[at] != "" {
		w.cloud.Set(w.cloudKey[at], state)
	} else if check(w.t, os.RemoveAll(w.local)); state == providertest.Enabled {
		check(w.t, os.Link(w.local+"-copy", w.local))
	}
}

func (w *slotWorld) checkPromises() {
	text, err := seal.FileText(w.list, false)
	check(w.t, err)
	listed, s := text.Lines(), w.do(request{Op: admintypes.SealStatus})
	maps.DeleteFunc(w.promised, func(at string, _ bool) bool { return !slices.Contains(listed, at) })
	for _, at := range listed {
		_, path, _ := strings.Cut(at, ":")
		if !slices.ContainsFunc(s.Problems, func(p admintypes.SealProblem) bool { return strings.Contains(p.Text, path) }) {
			w.promised[at] = true
		}
	}
	for at := range w.promised {
		if err := w.opensAlone(at); err != nil {
			w.t.Fatalf("%s was reported as working, but does not open the directory alone: %v", at, err)
		}
	}
}
