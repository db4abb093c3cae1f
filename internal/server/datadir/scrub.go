package datadir

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Unlimited is the rate that disables throttling in Scrub.
const Unlimited = math.MaxInt

// Scrub verifies every encrypted file, reading at most bytesPerSecond, and checks that the member has the
// files that it needs to start. Scrub modifies nothing.
func (d *Dir) Scrub(ctx context.Context, bytesPerSecond int, report func(seal.Finding)) error {
	return d.scrub(ctx, seal.Pace{BytesPerSecond: bytesPerSecond}, report)
}

func (d *Dir) scrub(ctx context.Context, pace seal.Pace, report func(seal.Finding)) error {
	var found []string
	err := seal.Scrub(ctx, ownFS{d.env.FS, d.dir}, d.ring, d.dir, pace, func(f seal.Finding) {
		found = append(found, f.Path)
		report(f)
	})
	if err != nil {
		return err
	}
	paths, err := d.keys.missingFiles()
	for _, path := range paths {
		report(seal.Finding{Path: path, Offset: -1, Kind: "missing", Err: errMissingFile})
	}
	if explained(err, found) {
		return nil
	}
	if err != nil || len(found)+len(paths) > 0 || !d.stopped {
		return err
	}
	if err = d.checkLog(); errors.Is(err, replica.ErrRolledBack) {
		report(seal.Finding{Path: d.dir, Offset: -1, Kind: "rolled back", Err: fmt.Errorf("%w: %s", err, fault.From(err).Hint)})
		return nil
	}
	return err
}

// explained reports whether err only repeats that the files at the given paths are corrupt. A corrupt
// file can prevent the state from being opened.
func explained(err error, paths []string) bool {
	if err == nil || fault.From(err).Kind != fault.Corrupt {
		return false
	}
	for line := range strings.Lines(err.Error()) { // one line for each joined error
		if !slices.ContainsFunc(paths, func(path string) bool { return strings.Contains(line, path) }) {
			return false
		}
	}
	return true
}

var errMissingFile = fmt.Errorf("%w: the member needs this file, but it does not exist", storage.ErrCorrupt)

// storedState returns the options for inspecting a stopped member's state.
func (d *Dir) storedState() (storage.Options, error) {
	dir, err := replica.ReadStateDir(d.env.FS, d.dir, d.ring)
	return storage.Options{FS: seal.NewFS(d.base, d.ring, d.dir), Dir: dir, Split: mvcc.Split}, err
}

// missingFiles returns the missing files of a stopped member's state and identity.
func (d *Dir) missingFiles() ([]string, error) {
	o, err := d.storedState()
	if err != nil {
		return nil, err
	}
	paths, err := storage.MissingFiles(o)
	return append(paths, d.MissingIdentity()...), err
}

// MissingIdentity returns the paths of the files in layout.Sealed that a member lacks.
func (d *Dir) MissingIdentity() (paths []string) {
	if !d.HasAuditRecord() || d.isStandby() { // the audit log is created after these files
		return nil
	}
	names := []string{layout.Member}
	var member struct{ Mode config.Mode }
	if _, err := d.LoadJSON(layout.Member, &member); err == nil && member.Mode == config.ModeServer {
		names = append(names, layout.Identity, layout.Secret)
	}
	for _, name := range names {
		if name = layout.Sealed + "/" + name; !d.isFile(name) {
			paths = append(paths, d.Path(name))
		}
	}
	return paths
}

func (d *Dir) isStandby() bool { return d.isFile(layout.Sealed + "/" + layout.Following) }

// checkLog compares a stopped member's log with its state, as its next start will.
func (d *Dir) checkLog() error {
	o, err := d.storedState()
	if err != nil {
		return err
	}
	row, err := storage.Peek(o, state.AppliedKey())
	var applied uint64
	if d.isStandby() {
		applied = 1 // its state follows another cluster, and its own log stays at the initial entry
	} else if row != nil {
		applied, _, err = state.DecodeApplied(row)
	}
	if err != nil {
		return err
	}
	return replica.CheckStopped(d.env.FS, d.dir, d.ring, applied)
}
