package restore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

// harm makes a file of the directory dir unusable, and returns the store to use from then on.
type harm func(t *testing.T, store blobstore.Store, dir, name string) blobstore.Store

func withhold(_ *testing.T, store blobstore.Store, _, name string) blobstore.Store {
	return refusing{store, name}
}

func remove(t *testing.T, store blobstore.Store, dir, name string) blobstore.Store {
	check(t, os.Remove(filepath.Join(dir, name)))
	return store
}

func zero(t *testing.T, store blobstore.Store, dir, name string) blobstore.Store {
	info, err := os.Stat(filepath.Join(dir, name))
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, name), make([]byte, info.Size()), 0o600))
	return store
}

// TestListingAgreesWithRestore damages each file, and withholds each other file beside it.
func TestListingAgreesWithRestore(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	writes := []written{s.write("a"), s.write("b")}
	s.nextDay()
	writes = append(writes, s.write("c"), s.write("d"), s.write("e"))
	entries, err := os.ReadDir(s.dir)
	check(t, err)
	var names []string
	for _, e := range entries {
		if _, ok := backupfile.ParseName(e.Name()); ok {
			names = append(names, e.Name())
		}
	}

	for kind, damage := range map[string]harm{"withheld": withhold, "missing": remove, "corrupt": zero} {
		for i, name := range names {
			t.Run(fmt.Sprintf("file %d is %s", i, kind), func(t *testing.T) {
				t.Parallel()
				dir := t.TempDir()
				check(t, os.CopyFS(dir, os.DirFS(s.dir)))
				store, err := blobstore.At(dir, nil)
				check(t, err)
				store = damage(t, store, dir, name)

				s.compareListing(t, store, writes)
				for _, other := range names {
					s.compareListing(t, refusing{store, other}, writes)
				}
			})
		}
	}
}

func TestListingAgreesAboutUnidentifiedFiles(t *testing.T) {
	t.Parallel()
	s := newScheduled(t)
	writes := []written{s.write("a"), s.write("b"), s.write("c")}
	for _, at := range []time.Time{s.now().Add(-time.Hour), writes[1].time.Add(-time.Millisecond), s.now().Add(time.Hour)} {
		stranger := backupfile.Name{Kind: backupfile.KindState, Cluster: s.cluster + 1, Index: 1, Time: at.Truncate(time.Millisecond)}
		for _, name := range []string{"manual.backup", "notes.txt", stranger.String()} {
			dir := t.TempDir()
			check(t, os.CopyFS(dir, os.DirFS(s.dir)))
			check(t, os.WriteFile(filepath.Join(dir, name), make([]byte, 4096), 0o600))
			check(t, os.Chtimes(filepath.Join(dir, name), at, at))
			store, err := blobstore.At(dir, nil)
			check(t, err)
			s.compareListing(t, refusing{store, name}, writes)
		}
	}
}

// compareListing checks that a listing offers the time of each write's file if and only if a restore
// of that time succeeds.
func (s *scheduled) compareListing(t *testing.T, store blobstore.Store, writes []written) {
	t.Helper()
	var periods []backuptypes.Period
	if listing, err := backupplan.List(t.Context(), store, s.dir, s.now()); err == nil {
		periods = listing.Periods()
	}
	for i, w := range writes {
		file, _ := backupfile.ParseName(filepath.Base(w.file))
		offered := slices.ContainsFunc(periods, func(p backuptypes.Period) bool {
			return p.Needs(file.Time) != nil && !p.BlockedBy.Blocks(file.Time)
		})
		if err := s.refusal(t, store, file.Time); offered != (err == nil) {
			t.Errorf("with %v, write %d: the listing offers it: %t; but the restore returns: %v", store, i, offered, err)
		}
	}
}

// refusal returns the error with which `holdfast restore` refuses a time, or nil.
func (s *scheduled) refusal(t *testing.T, store blobstore.Store, at time.Time) error {
	from, err := Find(t.Context(), Options{From: s.dir, Store: store, Now: s.now, Cluster: s.cluster, Time: at, Keys: backupfile.Keys{Code: &s.codes[0]}})
	if err != nil {
		return err
	}
	l, err := from.Verify(t.Context(), mvcc.NewPicker(mvcc.SpaceCA, nil))
	if err != nil {
		return err
	}
	for _, i := range l.Unreadable {
		if !i.Covered && !i.Superseded && blobstore.Withheld(i.Cause) {
			err = errors.Join(err, i.Cause)
		}
	}
	return err
}
