package datadir

import (
	"path/filepath"
	"slices"
	"time"
)

// Overlaid reports whether a copy of the directory seems to have been written over newer files, as
// `cp -r COPY/. DIR` does. Then the files that a member writes first were all replaced after the
// newest file of the log or of the state, which the copy does not have.
// Ask only to explain data that does not verify: a copy of the whole directory can look the same.
func (d *Dir) Overlaid() bool {
	copied := changeTime(d.Path(keyringName))
	for _, path := range []string{d.Path("CURRENT"), d.Path(SealedFiles, "member")} {
		if t := changeTime(path); t.Before(copied) {
			copied = t
		}
	}
	newest := func(pattern string) time.Time {
		paths, _ := filepath.Glob(filepath.Join(globbed(d.dir), pattern)) // the pattern is well formed
		if len(paths) == 0 {
			return copied
		}
		return changeTime(slices.Max(paths)) // the numbers have leading zeros
	}
	return newest("log/*.seg").Before(copied) || newest("state-*/*.sst").Before(copied)
}
