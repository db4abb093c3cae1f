package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
)

const (
	// A re-encrypted Raft segment occupies its space twice until the log is trimmed, and one table is
	// copied at a time. maxCopied is the largest log plus the largest table.
	maxCopied = 320 << 20
	// newSegments is the space for the segments that the logs start with the new keys.
	newSegments = 33 << 20
)

var errNoRoom = fault.New(fault.Exhausted, "there is not enough free disk space to re-encrypt the data directory")

// checkDirectory returns an error if re-encryption could overlook files or fill the disk. If all is
// true, a rotation is about to begin, so every file will be copied.
func (k *Keys) checkDirectory(all bool) error {
	if k.d.offline { // a running member has opened every part
		if err := k.d.checkParts(); err != nil {
			return err
		}
	}
	k.survey()
	var copied, need int64
	k.mu.Lock()
	for _, u := range k.reencryption.usage {
		if all || u.Generation != k.d.ring.Generation() {
			copied += u.Bytes
		}
	}
	k.mu.Unlock()
	if need = min(copied, maxCopied); all {
		need += newSegments
	}
	k.hostMu.Lock()
	reserve := max(k.host.Reserve, 0)
	k.hostMu.Unlock()
	if free := k.d.space.Available(); need > 0 && free < need+reserve {
		text := fmt.Errorf("%w: %d MiB are free, and %d MiB are required", errNoRoom, free>>20, (need+reserve)>>20+1)
		return fault.Advise(text, errNoRoom.WithHint("free up space on the disk of %s", k.d.dir))
	}
	return nil
}

// checkParts returns an error if a part of a member seems to be on a disk that is not mounted. Its
// files would be unreadable after their keys have been destroyed.
func (d *Dir) checkParts() error {
	names, err := d.base.List(d.dir)
	if err != nil || d.fresh {
		return err
	}
	absent := func(name string) error {
		return ErrDamaged.WithHint("%s is missing or empty, and its files would be unreadable after a rotation. Mount all disks, and check that the member starts", d.Path(name))
	}
	isState := func(name string) bool { return strings.HasPrefix(layout.Lookup(name).Name, layout.State) }
	parts := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name != layout.Audit && !isState(name) })
	if !slices.ContainsFunc(parts, isState) {
		return absent("state-N")
	}
	for _, part := range append(parts, layout.Log, layout.Sealed) {
		below, err := ownFS{d.base, d.dir}.List(d.Path(part))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if len(below) == 0 {
			return absent(part)
		}
		for _, name := range below {
			if _, err := d.base.Stat(d.Path(part, name)); errors.Is(err, fs.ErrNotExist) { // a dangling symbolic link
				return absent(d.base.PathJoin(part, name))
			}
		}
	}
	return nil
}
