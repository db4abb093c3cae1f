package node

import (
	"errors"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
)

// damages counts the damaged files of the data directory.
type damages struct {
	fs vfs.FS

	mu    sync.Mutex
	files map[string]bool // which the scrub has found
}

func newDamages(fs vfs.FS) *damages { return &damages{fs: fs, files: map[string]bool{}} }

// add adds a file that the scrub has found.
func (d *damages) add(path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files[path] = true
}

// set says what a whole scrub has found.
func (d *damages) set(paths map[string]bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files = maps.Clone(paths)
}

// count counts the damaged files. Those that are gone, with the state that they belonged to, count no more.
func (d *damages) count() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.files, func(path string, _ bool) bool {
		_, err := d.fs.Stat(path)
		return errors.Is(err, os.ErrNotExist)
	})
	return int64(len(d.files))
}

// repairs looks for damage, and has a damaged state replaced by that of another member.
type repairs struct {
	disk    *disk
	damages *damages
	keeper  *repair.Keeper
	replica *replica.Replica
	life    *lifetime
}

func (r *repairs) run() {
	r.keeper.Run(r.life.ctx, repair.Member{Store: r.disk.store, Replica: r.replica, Fail: r.life.fail})
}

// memberRepair is what a member says of a damaged state that it replaces.
type memberRepair struct {
	Since int64 `json:"since"` // seconds ago
	Waits bool  `json:"waits"` // no other member has sent a state yet, though all that are connected were asked
}

func reportRepair(s replica.Status, now time.Time) *memberRepair {
	if s.RepairSince.IsZero() {
		return nil
	}
	return &memberRepair{Since: int64(now.Sub(s.RepairSince) / time.Second), Waits: s.RepairWaits != ""}
}
