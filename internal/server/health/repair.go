package health

import (
	"errors"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/replica"
)

// corruptFiles tracks the corrupt files in the data directory.
type corruptFiles struct {
	fs vfs.FS

	mu    sync.Mutex
	files map[string]bool // found by the scrub
}

func newCorruptFiles(fs vfs.FS) *corruptFiles { return &corruptFiles{fs: fs, files: map[string]bool{}} }

// add records a corrupt file found by the scrub.
func (d *corruptFiles) add(path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files[path] = true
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
	maps.DeleteFunc(d.files, func(path string, _ bool) bool {
		_, err := d.fs.Stat(path)
		return errors.Is(err, os.ErrNotExist)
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
