//go:build unix

package atomicfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// The tests change the working directory and the effective user, so none of them is parallel.

const user = 4242

func must(t *testing.T, errs ...error) {
	t.Helper()
	testkit.Check(t, errors.Join(errs...))
}

func create(name string, mode fs.FileMode, uid int) error {
	return errors.Join(os.WriteFile(name, []byte("old"), mode), os.Chmod(name, mode), os.Chown(name, uid, -1))
}

func link(to, name string, uid int) error {
	return errors.Join(os.Symlink(to, name), os.Lchown(name, uid, -1))
}

func expect(t *testing.T, name, content string, mode fs.FileMode, uid int) fs.FileInfo {
	t.Helper()
	data, err := os.ReadFile(name)
	must(t, err)
	info, err := os.Lstat(name)
	must(t, err)
	if string(data) != content || info.Mode() != mode || uidOf(info) != uid {
		t.Errorf("%s has %q, %v and owner %d, want %q, %v and %d", name, data, info.Mode(), uidOf(info), content, mode, uid)
	}
	return info
}

func asRoot(t *testing.T) string {
	if os.Geteuid() != 0 {
		t.Skip("only root can create the files of another user")
	}
	dir := t.TempDir()
	t.Chdir(dir)
	return dir
}

func update(name string, data []byte) error { return Update(name, data, Attributes{}, 0o600) }

func TestRootRefusesForeignLinks(t *testing.T) {
	testkit.Slow(t)
	dir := asRoot(t)
	must(t, os.Mkdir("etc", 0o755), create("etc/file", 0o600, 0), os.Mkdir("home", 0o755), os.Chown("home", user, user),
		link("../etc/file", "home/relative", user), link(dir+"/etc/file", "home/absolute", user), link("../etc", "home/dir", user),
		link("home/relative", "chain", 0), link(os.DevNull, "home/device", user), link("../etc/new", "home/dangling", user))
	for _, name := range []string{"home/relative", "home/absolute", "home/dir/file", "home/dir/new", "home/dir/../etc/file", "chain", "home/device"} {
		for _, err := range []error{update(name, nil), Export(name, nil), CheckUpdate(name)} {
			if !errors.Is(err, ErrForeignLink) {
				t.Errorf("%s: got %v, want ErrForeignLink", name, err)
			}
		}
	}
	if err := WritePrivate("home/dir/new", nil); !errors.Is(err, ErrForeignLink) {
		t.Errorf("got %v, want ErrForeignLink", err)
	}
	must(t, update("home/dangling", []byte("new")))
	expect(t, "home/dangling", "new", 0o600, 0)
	expect(t, "etc/file", "old", 0o600, 0)
	if entries, _ := os.ReadDir("etc"); len(entries) != 1 {
		t.Errorf("got %v, want no new file", entries)
	}
}

func TestRootKeepsOwnerAndModeBehindHarmlessLinks(t *testing.T) {
	testkit.Slow(t)
	dir := asRoot(t)
	must(t, os.Mkdir("home", 0o755), os.Chown("home", user, user), create("home/file", 0o640, user),
		link("file", "home/own", user), link(dir+"/home/file", "home/roots", 0), link("home/", "dir", user))
	for _, name := range []string{"home/file", "home/own", "home/roots", "dir/file", dir + "//dir/./own"} {
		for i, write := range []func(string, []byte) error{update, Export} {
			must(t, write(name, fmt.Append(nil, name, i)))
			expect(t, "home/file", fmt.Sprint(name, i), 0o640, user)
		}
	}
	must(t, Export("dir/new", nil), Export("dir/new", []byte("new")))
	expect(t, "home/new", "new", 0o644, 0)
}

func TestUserWhoCannotChownInUnreadableDirectory(t *testing.T) {
	testkit.Slow(t)
	asRoot(t)
	must(t, os.Chmod(".", 0o733), create("crl", 0o640, 0), create("key", 0o640, 0), link("crl", "own", user), link("own", "roots", 0))
	must(t, syscall.Seteuid(user))
	public, secret := Export("roots", []byte("new")), update("key", []byte("new"))
	must(t, syscall.Seteuid(0), public)
	if !errors.Is(secret, fs.ErrPermission) {
		t.Errorf("got %v, want a refusal to change the owner of a key", secret)
	}
	expect(t, "crl", "new", 0o644, user)
	expect(t, "key", "old", 0o640, 0)
}

func TestSecretsInheritNothing(t *testing.T) {
	me := os.Geteuid()
	for _, write := range []func(string, []byte) error{WritePrivate, func(name string, data []byte) error { return Write(name, data, 0o600) }} {
		t.Chdir(t.TempDir())
		must(t, create("file", 0o666, me), link("file", "link", me), write("link", []byte("new")))
		expect(t, "link", "new", 0o600, me)
		expect(t, "file", "old", 0o666, me)
		must(t, write("file", []byte("new")))
		expect(t, "file", "new", 0o600, me)
	}
}

func TestUpdateWritesOnlyChanges(t *testing.T) {
	t.Chdir(t.TempDir())
	me := os.Geteuid()
	must(t, create("file", 0o640, me), link("file", "link", me), update("link", []byte("new")))
	before := expect(t, "file", "new", 0o640, me)
	must(t, update("link", []byte("new")))
	if !os.SameFile(before, expect(t, "file", "new", 0o640, me)) {
		t.Error("an unchanged file was replaced")
	}
	must(t, Update("file", []byte("new"), Attributes{Mode: 0o400}, 0o600), link("loop", "loop", me))
	expect(t, "file", "new", 0o400, me)
	for _, name := range []string{"", ".", "..", "./", "loop", "missing/file", "file/file"} {
		if update(name, nil) == nil || Export(name, nil) == nil {
			t.Errorf("%q was written, want an error", name)
		}
	}
}

func TestWriteRefusesSpecialFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, syscall.Mkfifo("fifo", 0o600), os.Symlink("/proc/self/fd/1", "stdout"))
	for _, name := range []string{"fifo", "stdout"} {
		if Write(name, []byte("secret"), 0o600) == nil {
			t.Errorf("%s was written, want an error", name)
		}
		if info, err := os.Lstat(name); err != nil || info.Mode().IsRegular() {
			t.Errorf("%s was replaced or removed: %v", name, err)
		}
	}
}

func TestExportWritesToPipes(t *testing.T) {
	t.Chdir(t.TempDir())
	r, w, err := os.Pipe()
	must(t, err, syscall.Mkfifo("fifo", 0o600))
	defer r.Close()
	fifo, err := os.OpenFile("fifo", os.O_RDONLY|syscall.O_NONBLOCK, 0)
	must(t, err)
	defer fifo.Close()
	name := fmt.Sprintf("/dev/fd/%d", w.Fd())
	must(t, os.Symlink(name, "link"), Export(name, []byte("a")), Export("link", []byte("b")), Export("fifo", []byte("c")), w.Close())
	if data, err := io.ReadAll(io.MultiReader(r, fifo)); string(data) != "abc" {
		t.Errorf("got %q, %v, want abc", data, err)
	}
}

func TestFailedWriteLeavesNothing(t *testing.T) {
	t.Chdir(t.TempDir())
	me := os.Geteuid()
	must(t, create("file", 0o644, me))
	for _, visible := range []bool{false, true} {
		err := Writer{Visible: visible}.Write("file", func(f *os.File) error {
			if expect(t, f.Name(), "", 0o600, me); (f.Name()[0] != '.') != visible {
				t.Errorf("the temporary file is %s, want visible = %t", f.Name(), visible)
			}
			return io.ErrUnexpectedEOF
		})
		if entries, _ := os.ReadDir("."); !errors.Is(err, io.ErrUnexpectedEOF) || len(entries) != 1 {
			t.Errorf("got %v and %v, want the error of fill and one file", err, entries)
		}
	}
	expect(t, "file", "old", 0o644, me)
}
