package datadir

import (
	"path/filepath"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/base/layout"
)

// Overlaid reports whether an older copy of the directory appears to have been written over newer
// files, as by `cp -r COPY/. DIR`. In that case, the files that a member creates first have all
// changed more recently than the newest log or state file, which was not in the copy. A plain copy
// of the whole directory can look the same, so use Overlaid only to explain data that fails
// verification.
func (d *Dir) Overlaid() bool {
	copied := changeTime(d.Path(layout.Keyring))
	for _, path := range []string{d.Path(layout.Current), d.Path(layout.Sealed, layout.Member)} {
		if t := changeTime(path); t.Before(copied) {
			copied = t
		}
	}
	newest := func(pattern string) time.Time {
		paths, _ := filepath.Glob(filepath.Join(escapeGlob(d.dir), pattern)) // the pattern is well formed
		if len(paths) == 0 {
			return copied
		}
		return changeTime(slices.Max(paths)) // the numbers are zero-padded, so they sort correctly
	}
	return newest("log/*.seg").Before(copied) || newest("state-*/*.sst").Before(copied)
}
