package etcdimport

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	bolt "go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"holdfast.dev/holdfast/internal/base/fault"
)

// Errors returned when a file cannot be imported.
var (
	ErrNotEtcd = fault.New(fault.Invalid, "the source is not etcd data")
	ErrCorrupt = fault.New(fault.Corrupt, "the etcd data is corrupt")
	ErrRunning = fault.New(fault.Conflict, "etcd is still running on this data directory")
	ErrOldAPI  = fault.New(fault.Invalid, "this directory does not contain an etcd v3 store")
)

// Database is an etcd database opened for reading.
type Database struct {
	db  *bolt.DB
	f   *os.File
	dir bool // opened from the data directory of a stopped member
}

// Open opens a snapshot file or the data directory of a stopped etcd member. The write-ahead log of
// a data directory is read from walDir, or from its default location if walDir is empty.
func Open(from, walDir string) (*Database, error) {
	info, err := os.Stat(from)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fault.New(fault.NotFound, "no such file or directory").WithHint("%s does not exist", from)
	case err != nil:
		return nil, err
	case info.IsDir():
		return openDir(from, walDir)
	}
	abs, err := filepath.Abs(from)
	if err != nil {
		return nil, err
	}
	if dir := filepath.Dir(filepath.Dir(abs)); abs == filepath.Join(dir, "snap", "db") &&
		(walDir != "" || filepath.Base(dir) == "member" || isDir(filepath.Join(dir, "wal"))) {
		return openDir(dir, walDir) // the write-ahead log must be checked too
	}
	if walDir != "" {
		return nil, fault.New(fault.Invalid, "--wal-dir can only be used with a data directory").WithHint("%s is a file", from)
	}
	return openFile(from)
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// openDir opens a data directory. It fails unless the database contains every write in the
// write-ahead log.
func openDir(dir, walDir string) (*Database, error) {
	d, m, err := openMember(dir, walDir, false)
	if err == nil && m.Unapplied > 0 {
		err = ErrUnapplied.WithHint("the database ends at entry %d, but the log has writes up to entry %d. Either etcd did not end cleanly, or clients were still writing to other members. %s", m.Applied, m.Unapplied, StopCleanly)
		return nil, errors.Join(err, d.Close())
	}
	return d, err
}

func openFile(name string) (*Database, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	return openDatabase(f)
}

// openDatabase opens the database in f and performs basic integrity checks. It takes ownership of
// f.
func openDatabase(f *os.File) (*Database, error) {
	d := &Database{f: f}
	if err := d.open(); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

func (d *Database) open() error {
	name := d.f.Name()
	info, err := d.f.Stat()
	if err != nil {
		return err
	}
	if info.Size() < 4096 {
		return ErrNotEtcd.WithHint("%s is too small to be a database (%d bytes)", name, info.Size())
	}
	if err := checkSum(d.f, info.Size()); err != nil {
		return err
	}
	formatHint := detectOtherFormat(d.f) // must come first: bolt closes the file if Open fails
	d.db, err = bolt.Open(name, 0o400, &bolt.Options{
		ReadOnly: true, Timeout: time.Second, OpenFile: func(string, int, os.FileMode) (*os.File, error) { return d.f, nil },
	})
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return ErrRunning.WithHint("stop etcd first, run `etcdctl snapshot save` and import the snapshot, or import from the running cluster with --from")
	case errors.Is(err, bolterrors.ErrChecksum):
		return ErrCorrupt.WithHint("%s: both meta pages are corrupt", name)
	case err != nil:
		return ErrNotEtcd.WithHint("%s: %s", name, cmp.Or(formatHint, err.Error()))
	}
	return d.view(func(tx *bolt.Tx) error {
		if tx.Size() > info.Size() {
			return ErrCorrupt.WithHint("%s is truncated (%d of %d bytes); copy the file again", name, info.Size(), tx.Size())
		}
		if tx.Bucket(bucketKeys) == nil || tx.Bucket(bucketMeta) == nil {
			return ErrNotEtcd.WithHint("%s is a bbolt database of another program", name)
		}
		return nil
	})
}

// detectOtherFormat returns a hint if f has a known format other than etcd's, or "" if the format
// is not recognized.
func detectOtherFormat(f *os.File) string {
	head := make([]byte, 32)
	_, _ = f.ReadAt(head, 0) // a read error is reported when the database is opened
	switch {
	case bytes.HasPrefix(head, []byte("age-encryption.org/")):
		return "the file appears to be a Holdfast backup; run holdfast restore FILE"
	case bytes.HasPrefix(head, []byte("\x1f\x8b")), bytes.HasPrefix(head, []byte("PK\x03\x04")), bytes.HasPrefix(head, []byte("\x28\xb5\x2f\xfd")):
		return "the file is compressed; decompress it first"
	}
	return ""
}

// checkSum verifies the digest that `etcdctl snapshot save` appends to the database. A plain copy
// of the database has no digest, and is recognized by a size that is a multiple of the sector size.
func checkSum(f *os.File, size int64) error {
	const sector = 512
	if size%sector != sha256.Size {
		return nil
	}
	h := sha256.New()
	if _, err := io.Copy(h, io.NewSectionReader(f, 0, size-sha256.Size)); err != nil {
		return err
	}
	want := make([]byte, sha256.Size)
	if _, err := f.ReadAt(want, size-sha256.Size); err != nil {
		return err
	}
	if !bytes.Equal(h.Sum(nil), want) {
		return ErrCorrupt.WithHint("%s does not match its trailing digest; copy the file again, or take a new snapshot", f.Name())
	}
	return nil
}

// Close closes the database file.
func (d *Database) Close() error {
	if d.db != nil {
		return d.db.Close()
	}
	if err := d.f.Close(); !errors.Is(err, fs.ErrClosed) { // bbolt closes the file if Open fails
		return err
	}
	return nil
}
