package e2e

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/security/seal"
)

// stolenKeys is a copy of a member's KEK and KEYRING from before a rotation.
type stolenKeys struct {
	t          *testing.T
	dir        string // the member's data directory
	kek        seal.KEK
	ring       *seal.Keyring
	generation uint32
}

// steal copies the keys of member i, which has a key file. It checks that the copy opens all files
// now, so that a later failure to open them proves something.
func (l *loaded) steal(i int) *stolenKeys {
	t := l.t
	t.Helper()
	kek, err := seal.FileKEK(l.keyFile(i), false)
	check(t, err)
	s := &stolenKeys{t: t, dir: l.Members[i].DataDir, kek: kek}
	s.ring, err = seal.OpenKeyring(vfs.Default, s.dir, s.kek) // it stays in memory as it is now
	check(t, err)
	s.generation = s.ring.Generation()
	if !s.hasRingKey() {
		t.Fatal("the ring key does not authenticate the keyring from which it was taken")
	}
	if opened, _ := s.try(); len(opened) == 0 {
		t.Fatal("the current keys open no file")
	}
	return s
}

// hasRingKey reports whether the stolen ring key authenticates the current KEYRING. That key would
// unwrap the current data keys.
func (s *stolenKeys) hasRingKey() bool {
	err := s.ring.Intact()
	if err != nil && !errors.Is(err, seal.ErrTampered) {
		s.t.Fatal(err)
	}
	return err == nil
}

const sealedMagic = "\x89HFS\r\n\x1a\n"

// generations returns the generation in the header of each encrypted file, including temporary
// files. Any other file must be empty or preallocated.
func (s *stolenKeys) generations() map[string]uint32 {
	found := map[string]uint32{}
	check(s.t, filepath.WalkDir(s.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() || strings.HasPrefix(d.Name(), "KEYRING") {
			return ignoreMissing(err)
		}
		f, err := os.Open(path)
		if err != nil {
			return ignoreMissing(err)
		}
		defer f.Close()
		head, err := io.ReadAll(io.LimitReader(f, 16))
		if len(head) == 16 && string(head[:8]) == sealedMagic {
			found[path] = binary.BigEndian.Uint32(head[12:])
		} else if len(bytes.Trim(head, "\x00")) > 0 {
			s.t.Errorf("%s is not encrypted: it begins with %q", path, head)
		}
		return err
	}))
	return found
}

// ignoreMissing accepts that a running member has deleted a file.
func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// try reads every encrypted file with the stolen keys. A file also counts as opened if the stolen
// keyring has its generation, because an attacker would ignore the other checks of the reader.
func (s *stolenKeys) try() (opened []string, files int) {
	all, refused := s.generations(), map[string]bool{}
	check(s.t, seal.Scrub(s.t.Context(), vfs.Default, s.ring, s.dir, seal.Pace{BytesPerSecond: math.MaxInt}, func(f seal.Finding) { refused[f.Path] = true }))
	for path, generation := range all {
		_, err := os.Stat(path)
		read := err == nil && !refused[path] && !strings.HasSuffix(path, ".tmp") // Scrub skips those
		if read || generation <= s.generation {
			opened = append(opened, path)
		}
	}
	return opened, len(all)
}

// opensNoFile checks that the stolen KEK and KEYRING open no file of the directory.
func (s *stolenKeys) opensNoFile() {
	s.t.Helper()
	if opened, files := s.try(); len(opened) > 0 || files < 5 {
		s.t.Fatalf("of %d encrypted files, the keys of generation %d still open %q", files, s.generation, opened)
	}
}

// opensNoKeyring checks that neither the stolen KEK nor its ring key opens the current KEYRING, and
// that the same holds for the previous keys that the member keeps next to its key file.
func (s *stolenKeys) opensNoKeyring(keyFile string) {
	s.t.Helper()
	keks := []seal.KEK{s.kek}
	previous, err := filepath.Glob(keyFile + ".previous-*")
	check(s.t, err)
	for _, path := range previous {
		if bytes.Contains(contentsOf(s.t, path), []byte("holdfast-kek-1:")) {
			kek, err := seal.FileKEK(path, false)
			check(s.t, err)
			keks = append(keks, kek)
		}
	}
	if _, err := seal.OpenKeyring(vfs.Default, s.dir, keks...); !errors.Is(err, seal.ErrWrongKEK) {
		s.t.Fatalf("opening the current KEYRING with the previous KEKs: want a refusal, got %v", err)
	}
	if s.hasRingKey() {
		s.t.Fatal("the ring key was not replaced, so the previous KEK and KEYRING reveal the current data keys")
	}
}
