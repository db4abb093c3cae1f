package health

import (
	"errors"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/replica"
)

// scrubPause is the interval between scrubs.
const scrubPause = time.Hour

// Scrub periodically reads every encrypted file at a limited rate, to detect corruption before the
// data is needed. Corruption is logged, counted in a metric and shown in the status. If a state
// file is corrupt, the member replaces its state with a copy from another member. If any other file
// is corrupt, the member keeps running. Corrupt data is never served, because reading corrupt data
// stops the member.
func (m *Monitor) Scrub(metrics *prometheus.Registry) {
	if m.Config.Seal.ScrubBytesPerSecond <= 0 || !m.Life.AwaitReady() {
		return
	}
	gauge := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_damaged_files", Help: "The number of files in the data directory that failed verification in the last scrub.",
	}, func() float64 { return float64(m.corruptFiles.count()) })
	if err := metrics.Register(gauge); err != nil {
		m.Log.Warn("failed to register the scrub metric", "error", err)
	}
	for m.Life.Ctx.Err() == nil {
		m.scrubOnce()
		wait.For(m.Life.Ctx, scrubPause)
	}
}

func (m *Monitor) scrubOnce() {
	found := map[string]bool{}
	err := m.Data.Scrub(m.Life.Ctx, int(m.Config.Seal.ScrubBytesPerSecond), func(f seal.Finding) {
		inState := m.Repairer.Scrubbed(m.Store, f)
		found[f.Path] = f.Kind == "missing" && !inState
		m.corruptFiles.add(f.Path, found[f.Path])
		hint := scrubHint
		if inState && len(m.Replica.Status().Peers) > 0 {
			hint = "the member will automatically replace its state with a copy from another member"
		}
		m.Log.Error("the scrub found a corrupt file", "path", f.Path, "offset", f.Offset, "kind", f.Kind, "error", f.Err, "hint", hint)
	})
	if m.Life.Ctx.Err() != nil {
		return
	}
	if err != nil {
		m.Log.Warn("the scrub was interrupted", "error", err)
		return
	}
	m.corruptFiles.set(found)
	m.Log.Debug("the scrub finished", "damaged", len(found))
}

const scrubHint = "the member will exit when it needs the corrupt data, so replace the member before that happens. " +
	"If it is the only member, add a second member first (docs/cluster/disk-failures.md#corrupt-files)"

// corruptFiles tracks the corrupt files in the data directory.
type corruptFiles struct {
	fs vfs.FS

	mu    sync.Mutex
	files map[string]bool // found by the scrub; true if the file is missing and no repair replaces it
}

// add records a corrupt file found by the scrub.
func (d *corruptFiles) add(path string, missing bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files[path] = missing
}

// set replaces the tracked files with the result of a complete scrub.
func (d *corruptFiles) set(paths map[string]bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files = maps.Clone(paths)
}

// count returns the number of corrupt files. The method excludes files that were deleted along with
// the state that they belonged to.
func (d *corruptFiles) count() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.files, func(path string, missing bool) bool {
		_, err := d.fs.Stat(path)
		return !missing && errors.Is(err, os.ErrNotExist)
	})
	return int64(len(d.files))
}

// memberRepair is a member's report on the repair of its corrupt state.
type memberRepair struct {
	Since int64 `json:"since"` // seconds since the repair began
	Waits bool  `json:"waits"` // all connected members were asked, but none has sent a state yet
}

func reportRepair(s replica.Status, now time.Time) *memberRepair {
	if s.RepairSince.IsZero() {
		return nil
	}
	return &memberRepair{Since: int64(now.Sub(s.RepairSince) / time.Second), Waits: s.RepairWaits != ""}
}
