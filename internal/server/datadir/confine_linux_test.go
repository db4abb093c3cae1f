package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestConfinedDirectoryFollowsNoLinks(t *testing.T) {
	t.Parallel()
	dir, outside := t.TempDir(), t.TempDir()
	in, victim := func(name string) string { return filepath.Join(dir, name) }, filepath.Join(outside, "victim")
	fsys, err := confine(vfs.Default, dir)
	err = errors.Join(err, os.WriteFile(victim, []byte("intact"), 0o600), os.WriteFile(in("own"), nil, 0o600), syscall.Mkfifo(in("pipe"), 0o600),
		os.Symlink(victim, in("file")), os.Symlink(outside, in("dir")), os.Symlink(filepath.Join(outside, "new"), in("dangling")))
	if err != nil {
		t.Fatal(err)
	}
	second := func(_ any, err error) error { return err }
	refused := func(name string, results ...error) {
		for i, err := range results {
			if !errors.Is(err, ErrLink) {
				t.Errorf("%s, operation %d: got %v", name, i, err)
			}
		}
	}
	for _, name := range []string{"file", "dangling", "pipe", "dir", "dir/victim"} {
		path := in(name)
		refused(name, second(fsys.Lock(path)), second(fsys.Open(path)), second(fsys.OpenReadWrite(path, "")),
			second(fsys.OpenDir(path)), second(fsys.List(path)), second(fsys.Stat(path)), fsys.MkdirAll(path+"/a/b", 0o700))
	}
	path := in("dir/victim")
	refused("changes", second(fsys.Create(path, "")), fsys.Remove(path), fsys.RemoveAll(path), fsys.Rename(in("own"), path),
		fsys.Rename(path, in("own")), fsys.Link(path, in("copy")), second(fsys.ReuseForWrite(in("file"), in("reused"), "")))
	if fsys.Remove(victim) == nil || second(fsys.Open(victim)) == nil {
		t.Error("a file outside the directory is accessible")
	}
	text, _ := os.ReadFile(victim)
	if names, _ := os.ReadDir(outside); string(text) != "intact" || len(names) != 1 {
		t.Errorf("the other directory contains %v, and its file contains %q", names, text)
	}
}

func TestConfinedLockExcludesMember(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	fsys, err := confine(vfs.Default, dir)
	if err != nil {
		t.Fatal(err)
	}
	for name, order := range map[string][2]vfs.FS{"command": {fsys, vfs.Default}, "member": {vfs.Default, fsys}} {
		lock, err := order[0].Lock(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := order[1].Lock(filepath.Join(dir, name)); err == nil {
			t.Errorf("the lock of the %s is not exclusive", name)
		}
		lock.Close()
	}
}
