package seal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
)

const keyFileText = `# Holdfast key encryption key (KEK). The data directory cannot be decrypted without it.
# Keep a copy, and store it separately from backups of the data directory.
`

// fileKEK is a KEK stored in a file, normally outside the data directory.
type fileKEK struct {
	*symmetricKEK
	path   string
	inside bool // the file may be inside the data directory; see KeepInside
}

// KeepInside allows the key file of kek to be inside the data directory that it protects.
// KeepInside is intended for operators who have no other persistent storage and have explicitly
// chosen this location.
func KeepInside(kek KEK) KEK {
	f, ok := kek.(*fileKEK)
	if !ok {
		return kek
	}
	return &fileKEK{symmetricKEK: f.symmetricKEK, path: f.path, inside: true}
}

// FileKEK reads the key file at path. If create is true and the file is missing, it is first
// created with mode 0400 and a new key. An existing file is never overwritten. A file that is
// readable by others or owned by another non-root user is rejected.
//
// Group permissions are handled specially for Kubernetes. Whenever a pod with an fsGroup starts,
// the group is granted access to all files on its volumes. FileKEK therefore removes the group
// permissions from a key file that the process owns. Secrets are mounted as root-owned,
// group-readable files, which are accepted because a non-root process could not read them
// otherwise.
func FileKEK(path string, create bool) (KEK, error) { return kekOf(FileText(path, create)) }

// FileText is like FileKEK, but does not parse the file.
func FileText(path string, create bool) (KeyText, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return KeyText{}, err
	}
	text, err := readKeyFile(abs)
	if errors.Is(err, fs.ErrNotExist) && create {
		if err := makeKeyFile(abs); err != nil {
			return KeyText{}, fmt.Errorf("failed to create the key file %s: %w", abs, err)
		}
		text, err = readKeyFile(abs)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return KeyText{}, fmt.Errorf("key file %s does not exist; restore it from a copy, or use another key that has a slot in the keyring: %w", abs, err)
	}
	if err != nil {
		return KeyText{}, err
	}
	return KeyText{kind: "file", where: "key file " + abs, path: abs, text: NewSecret(text)}, nil
}

func readKeyFile(path string) ([]byte, error) {
	f, err := userfile.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat() // not os.Stat, because path may refer to a different file by now
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("key file %s is not a regular file", path)
	}
	mode, user := info.Mode().Perm(), os.Geteuid()
	narrowed := mode&0o007 == 0 && mode != 0o400 && owns(info, user) && f.Chmod(0o400) == nil
	if !narrowed && mode&^maxKeyFileMode(info, user) != 0 {
		return nil, fmt.Errorf("key file %s has mode %04o, which is more permissive than 0400; run: chmod 0400 %s", path, mode, path)
	}
	if err := checkOwner(info); err != nil {
		return nil, fmt.Errorf("key file %s %w", path, err)
	}
	return userfile.Read(f, "key file "+path, userfile.MaxSecret)
}

// makeKeyFile writes a new key to a temporary file and hard-links it to path. The hard link ensures
// that path is either missing or complete, and that a file created concurrently by another process
// is not overwritten.
func makeKeyFile(path string) error {
	if err := MakeDir(vfs.Default, filepath.Dir(path)); err != nil {
		return err
	}
	link := func(from, to string) error {
		if err := os.Link(from, to); !errors.Is(err, fs.ErrExist) {
			return err
		}
		return nil
	}
	return atomicfile.Writer{Mode: 0o400, Visible: true, Strict: true, Publish: link}.Write(path, func(f *os.File) error {
		_, err := f.Write(NewKeyText().Reveal())
		return err
	})
}

// checkOwner rejects a key file owned by another non-root user, who could read it or let others
// read it.
func checkOwner(info fs.FileInfo) error {
	owner, _, ok := atomicfile.Owner(info)
	if uid := os.Geteuid(); ok && owner != 0 && owner != uid {
		return fmt.Errorf("belongs to user %d; it must belong to root or to the current user (%d)", owner, uid)
	}
	return nil
}

func owns(info fs.FileInfo, user int) bool {
	owner, _, ok := atomicfile.Owner(info)
	return ok && owner == user
}

// maxKeyFileMode returns the most permissive mode allowed for a key file that user reads.
func maxKeyFileMode(info fs.FileInfo, user int) fs.FileMode {
	if user != 0 && owns(info, 0) {
		return 0o440
	}
	return 0o400
}
