package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/userfile"
)

var errNotMounted = fault.New(fault.Unavailable, "the volume of the data directory is not mounted")

// volumeRecords returns the files that may name the mount point of the directory's volume. They are
// beside the default locations of the KEK, because they must be readable without the volume.
func (d *Dir) volumeRecords() (files []string) {
	places, _ := d.kekLocations(&config.Config{Mode: config.ModeServer}) // only a configured location can be invalid
	for _, k := range places {
		files = append(files, strings.TrimSuffix(k.at, ".kek")+".mount-point")
	}
	return files
}

// recordedVolume returns the mount point that file names, or "" if it names none above the directory.
func (d *Dir) recordedVolume(file string) string {
	text, _ := userfile.ReadConfig(file) // most directories have no record
	if volume := strings.TrimSuffix(string(text), "\n"); filepath.IsAbs(volume) && Within(volume, d.dir) {
		return volume
	}
	return ""
}

// checkMounted returns an error if the directory has no data because its volume is missing. Other
// files prove nothing, because an installer may have written them beneath the mount point. An empty
// directory on a mounted volume was emptied on purpose, or belongs to a new disk.
func (d *Dir) checkMounted() error {
	if _, err := d.env.FS.Stat(d.Path(layout.Keyring)); !errors.Is(err, fs.ErrNotExist) || d.hasEtcd() {
		return nil // the caller reports an unreadable directory
	}
	for _, file := range d.volumeRecords() {
		volume := d.recordedVolume(file)
		if volume == "" {
			continue
		}
		if now := d.dataPlacement().Volume; now == "" || !Within(volume, now) {
			return errNotMounted.WithHint("%s has no data, and was last used on a volume at %s: mount that volume. To start without it, remove the file %s", d.dir, volume, file)
		}
	}
	return nil
}

// recordVolume keeps one record if the directory has a volume of its own, and otherwise none. A
// service that can write only to that volume runs without a record.
func (d *Dir) recordVolume() {
	volume, recorded := d.dataPlacement().Volume, false
	for _, file := range d.volumeRecords() {
		if volume != "" && !recorded && !Within(volume, file) {
			recorded = os.MkdirAll(filepath.Dir(file), 0o700) == nil && atomicfile.Update(file, []byte(volume+"\n"), atomicfile.Attributes{}, 0o600) == nil
		} else if d.recordedVolume(file) != "" {
			_ = os.Remove(file) // the error for an outdated record says how to remove it
		}
	}
}
