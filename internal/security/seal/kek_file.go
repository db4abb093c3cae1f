package seal

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/userfile"
)

const keyFileText = `# Holdfast key encryption key. Together with the data directory it opens everything in it; without it nothing does.
# Keep a copy where the data directory's backups are not.
`

// fileKEK is a key in a file outside the data directory.
type fileKEK struct {
	*symmetricKEK
	path   string
	inside bool // it may lie in the data directory: see KeepInside
}

// KeepInside allows the file of kek to lie in the data directory that it protects. It is for operators who have no other persistent
// place and have asked for this one explicitly.
func KeepInside(kek KEK) KEK {
	f, ok := kek.(*fileKEK)
	if !ok {
		return kek
	}
	return &fileKEK{symmetricKEK: f.symmetricKEK, path: f.path, inside: true}
}

// FileKEK reads the key file at path. With create, a missing file is made first, mode 0400, with a fresh key; an
// existing one is never overwritten. A file that others may read, or that another user owns, is refused.
//
// Groups are judged with Kubernetes in mind. Each time a pod with an fsGroup starts, the group gets rights to all files of a volume: this
// process takes them back from a file of its own. Secrets are mounted as files of root that the group may read: who is not root could not
// read them otherwise.
func FileKEK(path string, create bool) (KEK, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	text, err := readKeyFile(abs)
	if errors.Is(err, fs.ErrNotExist) && create {
		if err := makeKeyFile(abs); err != nil {
			return nil, fmt.Errorf("creating the key file %s: %w", abs, err)
		}
		text, err = readKeyFile(abs)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("key file %s does not exist; put it back from its copy, or open the keyring with another key that it has a slot for: %w", abs, err)
	}
	if err != nil {
		return nil, err
	}
	key, err := parseKey(text)
	if err != nil {
		return nil, fmt.Errorf("key file %s: %w", abs, err)
	}
	sym, err := newSymmetricKEK("file", "key file "+abs, key)
	if err != nil {
		return nil, err
	}
	return &fileKEK{symmetricKEK: sym, path: abs}, nil
}

func readKeyFile(path string) ([]byte, error) {
	f, err := userfile.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat() // not os.Stat: the file at path may be another one by now
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("key file %s is not a regular file", path)
	}
	mode, user := info.Mode().Perm(), os.Geteuid()
	narrowed := mode&0o007 == 0 && mode != 0o400 && owns(info, user) && f.Chmod(0o400) == nil
	if !narrowed && mode&^widestMode(info, user) != 0 {
		return nil, fmt.Errorf("key file %s has mode %04o, which is wider than 0400; run: chmod 0400 %s", path, mode, path)
	}
	if err := checkOwner(info); err != nil {
		return nil, fmt.Errorf("key file %s %w", path, err)
	}
	return userfile.Read(f, "key file "+path, userfile.MaxSecret)
}

// makeKeyFile writes a new key to a temporary file and links it to path. So path is either missing or complete, and a file that another
// process has created there meanwhile stays.
func makeKeyFile(path string) error {
	key := make([]byte, keySize)
	_, _ = rand.Read(key)
	suffix := make([]byte, 8)
	_, _ = rand.Read(suffix)
	dir := filepath.Dir(path)
	if err := MakeDir(vfs.Default, dir); err != nil {
		return err
	}
	tmp := path + ".tmp-" + hex.EncodeToString(suffix)
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o400)
	if err != nil {
		return err
	}
	defer os.Remove(tmp)
	_, err = f.WriteString(keyFileText + formatKey(key) + "\n")
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := os.Link(tmp, path); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
