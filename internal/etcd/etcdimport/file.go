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

// Reasons for which a file is not imported.
var (
	ErrNotEtcd = fault.New(fault.Invalid, "this is not data of etcd")
	ErrDamaged = fault.New(fault.Corrupt, "etcd's file is damaged")
	ErrRunning = fault.New(fault.Conflict, "etcd still runs on this data directory")
	ErrOldAPI  = fault.New(fault.Invalid, "this directory holds no store of etcd v3")
)

// Database is etcd's database, opened for reading.
type Database struct {
	db  *bolt.DB
	f   *os.File
	dir bool // of a member that was stopped
}

// Open opens a snapshot file, or the data directory of an etcd that does not run. The write-ahead log of a directory is looked for in
// its usual place unless walDir names another.
func Open(from, walDir string) (*Database, error) {
	info, err := os.Stat(from)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fault.New(fault.NotFound, "there is no such file or directory").WithHint("%s does not exist", from)
	case err != nil:
		return nil, err
	case info.IsDir():
		return openDir(from, walDir)
	}
	if dir := filepath.Dir(from); filepath.Base(from) == "db" && filepath.Base(dir) == "snap" && isDir(filepath.Join(dir, "..", "wal")) {
		return openDir(filepath.Join(dir, ".."), walDir) // what its log holds counts too
	}
	if walDir != "" {
		return nil, fault.New(fault.Invalid, "--wal-dir goes with a data directory").WithHint("%s is a file", from)
	}
	return openFile(from)
}

func isDir(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// openDir opens a data directory whose database has every write of its log.
func openDir(dir, walDir string) (*Database, error) {
	d, m, err := OpenMember(dir, walDir)
	if err == nil && m.Unapplied > 0 {
		err = ErrUnapplied.WithHint("the database ends at entry %d, the writes at entry %d: etcd did not end cleanly, or others still wrote. %s", m.Applied, m.Unapplied, StopCleanly)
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

// openDatabase checks what can be checked before a database is read. The file is closed with it.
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
		return ErrNotEtcd.WithHint("%s has %d bytes: too few for a database", name, info.Size())
	}
	if err := checkSum(d.f, info.Size()); err != nil {
		return err
	}
	stranger := strangerIn(d.f) // bolt closes the file if it cannot open it
	d.db, err = bolt.Open(name, 0o400, &bolt.Options{
		ReadOnly: true, Timeout: time.Second, OpenFile: func(string, int, os.FileMode) (*os.File, error) { return d.f, nil },
	})
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return ErrRunning.WithHint("stop it first, take `etcdctl snapshot save` from it and import that file, or import from the running cluster with --from")
	case errors.Is(err, bolterrors.ErrChecksum):
		return ErrDamaged.WithHint("%s: both of its first pages are damaged", name)
	case err != nil:
		return ErrNotEtcd.WithHint("%s: %s", name, cmp.Or(stranger, err.Error()))
	}
	return d.view(func(tx *bolt.Tx) error {
		if tx.Size() > info.Size() {
			return ErrDamaged.WithHint("%s has %d bytes of %d: copy it again", name, info.Size(), tx.Size())
		}
		if tx.Bucket(bucketKeys) == nil || tx.Bucket(bucketMeta) == nil {
			return ErrNotEtcd.WithHint("%s is a database of another program", name)
		}
		return nil
	})
}

// strangerIn says what somebody has given in place of etcd's data; empty: nobody knows.
func strangerIn(f *os.File) string {
	head := make([]byte, 32)
	_, _ = f.ReadAt(head, 0) // an error shows when the database is opened
	switch {
	case bytes.HasPrefix(head, []byte("age-encryption.org/")):
		return "it looks like a backup of Holdfast: holdfast restore FILE"
	case bytes.HasPrefix(head, []byte("\x1f\x8b")), bytes.HasPrefix(head, []byte("PK\x03\x04")), bytes.HasPrefix(head, []byte("\x28\xb5\x2f\xfd")):
		return "it is compressed: unpack it first"
	}
	return ""
}

// checkSum compares the digest that `etcdctl snapshot save` writes behind the database. Copies of the database itself have none: their
// size is a multiple of a disk's sector.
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
		return ErrDamaged.WithHint("%s does not match the digest at its end: copy it again, or take another snapshot", f.Name())
	}
	return nil
}

// Close gives the file back.
func (d *Database) Close() error {
	if d.db != nil {
		return d.db.Close()
	}
	if err := d.f.Close(); !errors.Is(err, fs.ErrClosed) { // bbolt closes what it cannot open
		return err
	}
	return nil
}
