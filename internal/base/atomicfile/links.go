package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
)

// ErrForeignLink means that root did not follow another user's symbolic link. Root follows such a
// link only to a file or directory of that user, who could otherwise have any file overwritten.
var ErrForeignLink = errors.New("the path contains another user's symbolic link to a file or directory that this user does not own; specify the target of the link instead")

var (
	errMoved = errors.New("the path changed while it was being resolved")
	// descriptor matches the names of open files, which only the kernel can resolve.
	descriptor = regexp.MustCompile(`^/(dev/std(out|err)|(dev|proc/\w+)/fd/\d+)$`)
)

const maxLinks = 40

// target is the directory entry that a path leads to.
type target struct {
	dir  directory
	name string
	info fs.FileInfo // nil if there is no file
}

func (t target) special() bool {
	return descriptor.MatchString(t.name) || t.info != nil && !t.info.Mode().IsRegular()
}

// open opens the file, unless another file has taken its place.
func (t target) open(flag int) (*os.File, error) {
	f, err := t.dir.OpenFile(t.name, flag, 0)
	if err != nil || t.info == nil {
		return f, inDir(t.dir, err)
	}
	if info, err := f.Stat(); err != nil || !os.SameFile(info, t.info) {
		return nil, errors.Join(errMoved, f.Close())
	}
	return f, nil
}

// inDir completes the relative path in an error of an os.Root.
func inDir(d directory, err error) error {
	if root, ok := d.(*os.Root); ok {
		if e, ok := err.(*fs.PathError); ok && !filepath.IsAbs(e.Path) {
			e.Op, e.Path = "open", filepath.Join(root.Name(), e.Path)
		}
	}
	return err
}

// locate resolves a path. It follows a link in the last element only if follow is set and the link
// is not dangling. The caller closes the directory of the result.
func locate(name string, follow bool) (target, error) {
	t := target{dir: workingDir{}, name: name}
	if descriptor.MatchString(name) {
		return t, nil
	}
	info, err := os.Stat(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return t, err
	}
	if follow = follow && err == nil; os.Geteuid() == 0 {
		return walk(name, follow)
	}
	if follow {
		t.info = info
		if resolved, err := filepath.EvalSymlinks(name); err == nil {
			t.name = resolved
		}
	}
	return t, nil
}

// walk resolves a path for root. It holds each directory open, so that a user cannot exchange a
// directory for a link after it was checked.
func walk(name string, follow bool) (t target, err error) {
	rest := name
	if !filepath.IsAbs(name) {
		wd, err := syscall.Getwd() // unlike os.Getwd, it returns a path without links
		if err != nil {
			return t, err
		}
		rest = wd + "/" + name
	}
	top, err := os.OpenRoot("/")
	if err != nil {
		return t, err
	}
	dirs, opened := []*os.Root{top}, []*os.Root{top}
	defer func() {
		for _, d := range opened {
			if err != nil || d != t.dir {
				d.Close()
			}
		}
	}()
	foreign := map[int]bool{} // the other users whose links were followed; true for a link to the file
	for links := 0; links <= maxLinks; {
		dir := dirs[len(dirs)-1]
		element, after, more := strings.Cut(rest, "/")
		if rest = after; more && element == ".." {
			dirs = dirs[:max(len(dirs)-1, 1)]
		}
		if more && (element == "" || element == "." || element == "..") {
			continue
		}
		info, err := dir.Lstat(element)
		switch {
		case !more && (errors.Is(err, fs.ErrNotExist) || err == nil && !follow && info.Mode()&fs.ModeSymlink != 0):
			return target{dir, element, nil}, checkTarget(name, foreign, dir, nil)
		case err != nil:
			return t, inDir(dir, err)
		case info.Mode()&fs.ModeSymlink != 0:
			to, err := dir.Readlink(element)
			if again, _ := dir.Lstat(element); err != nil || !os.SameFile(info, again) || uidOf(again) != uidOf(info) {
				return t, fmt.Errorf("%s: %w", name, errMoved)
			}
			if uid := uidOf(info); uid != 0 {
				foreign[uid] = foreign[uid] || !more
			}
			if filepath.IsAbs(to) {
				dirs = dirs[:1]
			}
			if more {
				to += "/" + rest
			}
			if rest, links = to, links+1; len(foreign) == 0 && descriptor.MatchString(rest) {
				return target{dir: workingDir{}, name: rest}, nil
			}
		case !more:
			return target{dir, element, info}, checkTarget(name, foreign, dir, info)
		default:
			next, err := dir.OpenRoot(element)
			if err != nil {
				return t, inDir(dir, err)
			}
			dirs, opened = append(dirs, next), append(opened, next)
			now, _ := next.Stat(".")
			if info, _ = dir.Lstat(element); !os.SameFile(info, now) { // opening may have triggered an automount
				return t, fmt.Errorf("%s: %w", name, errMoved)
			}
		}
	}
	return t, fmt.Errorf("%s: %w", name, syscall.ELOOP)
}

// checkTarget checks that the owners of the links could have written the file themselves. It also
// checks that the kernel resolves name in the same way, which is not so below /proc/PID/root.
func checkTarget(name string, foreign map[int]bool, dir *os.Root, file fs.FileInfo) error {
	parent, err := dir.Stat(".")
	if err != nil {
		return err
	}
	for uid, toFile := range foreign {
		if (file == nil || uidOf(file) != uid) && (toFile || uidOf(parent) != uid) {
			return fmt.Errorf("%s: %w", name, ErrForeignLink)
		}
	}
	above, _ := filepath.Split(name)
	named, _ := os.Stat(above + ".")
	if _, notLink := os.Readlink(name); notLink != nil && !os.SameFile(named, parent) {
		return fmt.Errorf("%s: %w", name, errMoved)
	}
	return nil
}

func uidOf(info fs.FileInfo) int {
	uid, _, _ := Owner(info)
	return uid
}
