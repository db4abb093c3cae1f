package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/mounts"
	"holdfast.dev/holdfast/internal/base/userfile"
)

const importedName = "member.imported-20270101T000000Z"

// importedMember returns an open data directory, and the directory that contains it.
func importedMember(t *testing.T) (d *Dir, root string) {
	t.Helper()
	root = userfile.WithoutLinks(t.TempDir())
	c := config.Etcd()
	c.DataDir = filepath.Join(root, "data")
	d, err := Open(c, outsideData(Placement{}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d, root
}

func age(t *testing.T, r *Retired, period time.Duration) {
	t.Helper()
	if err := r.Age(period); err != nil {
		t.Fatal(err)
	}
}

func wantFiles(t *testing.T, exist bool, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if _, err := os.Lstat(path); (err == nil) != exist {
			t.Errorf("%s: got %v, want it to exist: %v", path, err, exist)
		}
	}
}

func TestRetiredFilesAreDeletedAfterSevenDaysOfService(t *testing.T) {
	t.Parallel()
	d, root := importedMember(t)
	wal := filepath.Join(root, "wal")
	makeFile(t, d.Path("member", "snap", "db"))
	makeFile(t, filepath.Join(wal, "0.wal"))
	if err := d.RetireEtcd(wal, time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)); err != nil {
		t.Fatal(err)
	}
	retired := []string{d.Path(importedName), wal + ".imported-20270101T000000Z"}
	others := []string{d.Path(importedName+".bak", "db"), d.Path("member.imported-mine", "db"), filepath.Join(root, "source", importedName, "db")}
	for _, path := range others {
		makeFile(t, path)
	}

	age(t, d.Retired(wal), RetiredLifetime-time.Minute)
	wantFiles(t, true, retired...)

	// The time survives a restart, and does not count for a later import.
	later := d.Path(importedName+"-2", "snap", "db")
	makeFile(t, later)
	r := d.Retired(wal)
	age(t, r, time.Minute)

	wantFiles(t, false, retired...)
	wantFiles(t, true, append(others, later)...)
	if dirs := r.List(); len(dirs) != 1 || dirs[0].Left != RetiredLifetime-time.Minute || len(r.Unreachable()) > 0 {
		t.Errorf("got %v and %v, want only the later import", dirs, r.Unreachable())
	}
}

func TestDeletionKeepsOtherFilesInTheWALDirectory(t *testing.T) {
	t.Parallel()
	d, root := importedMember(t)
	wal := filepath.Join(root, "fast")
	const segment = "0000000000000000-000000000000000a.wal"
	etcds := []string{segment, segment + ".broken", "0.tmp"}
	others := []string{"notes.tmp", filepath.Join("events", segment)}
	for _, name := range slices.Concat(etcds, others) {
		makeFile(t, filepath.Join(wal+".imported-20270101T000000Z", name))
	}

	age(t, d.Retired(wal), RetiredLifetime)

	rest := wal + ".deleting-20270101T000000Z"
	for _, name := range etcds {
		wantFiles(t, false, filepath.Join(rest, name))
	}
	for _, name := range others {
		wantFiles(t, true, filepath.Join(rest, name))
	}
	if got := d.Retired(wal).Unreachable(); !slices.Equal(got, []string{rest}) {
		t.Errorf("the status would name %v, want %s", got, rest)
	}
}

func TestCopyLeavesTheWALDirectoryToItsOriginal(t *testing.T) {
	t.Parallel()
	original, root := importedMember(t)
	wal := filepath.Join(root, "wal")
	segment := filepath.Join(wal+".imported-20270101T000000Z", "0000000000000000-0000000000000000.wal")
	makeFile(t, segment)
	age(t, original.Retired(wal), 0)

	var record retiredRecord
	if _, err := original.LoadJSON(layout.EtcdFiles, &record); err != nil {
		t.Fatal(err)
	}
	clone, _ := importedMember(t)
	if err := clone.StoreJSON(layout.EtcdFiles, record); err != nil {
		t.Fatal(err)
	}

	age(t, clone.Retired(wal), RetiredLifetime)
	wantFiles(t, true, segment)

	// Without the original, the directory has only been moved.
	if err := os.Remove(original.Path(layout.Keyring)); err != nil {
		t.Fatal(err)
	}
	if err := clone.StoreJSON(layout.EtcdFiles, record); err != nil {
		t.Fatal(err)
	}
	age(t, clone.Retired(wal), RetiredLifetime)
	wantFiles(t, false, segment)
}

func TestDeletionFollowsNoLink(t *testing.T) {
	t.Parallel()
	for _, link := range []string{importedName, filepath.Join(importedName, "snap")} {
		d, root := importedMember(t)
		target := filepath.Join(root, "elsewhere")
		makeFile(t, filepath.Join(target, "db"))
		if err := os.MkdirAll(filepath.Dir(d.Path(link)), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(target, d.Path(link)); err != nil {
			t.Fatal(err)
		}

		age(t, d.Retired(), RetiredLifetime)

		wantFiles(t, false, d.Path(importedName))
		wantFiles(t, true, filepath.Join(target, "db"))
		if got := d.Retired().Unreachable(); !slices.Equal(got, []string{target}) {
			t.Errorf("%s: the status would name %v, want %s", link, got, target)
		}
	}
}

func TestUnfinishedDeletionLeavesNoRollback(t *testing.T) {
	t.Parallel()
	d, _ := importedMember(t)
	makeFile(t, d.Path(importedName, "snap", "db"))
	makeFile(t, d.Path(importedName, "wal", "0.wal"))
	rest := d.Path("member.deleting-20270101T000000Z")
	r := d.Retired()
	r.mounts = func() mounts.Table { return mounts.Table{{Point: filepath.Join(rest, "wal")}} }

	age(t, r, RetiredLifetime)

	wantFiles(t, false, d.Path(importedName), filepath.Join(rest, "snap"))
	wantFiles(t, true, filepath.Join(rest, "wal", "0.wal"))
	if got := r.Unreachable(); !slices.Equal(got, []string{rest}) {
		t.Errorf("the status would name %v, want %s", got, rest)
	}

	age(t, d.Retired(), 0) // a start without the mount
	wantFiles(t, false, rest)
}
