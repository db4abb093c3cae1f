package etcdimport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"holdfast.dev/holdfast/internal/base/fault"
)

// segment writes records as etcd does.
type segment struct {
	bytes.Buffer
	sum uint32
}

func varint(n protowire.Number, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, n, protowire.VarintType), v)
}

func field(n protowire.Number, b []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), b)
}

func (s *segment) record(kind uint64, data []byte) {
	sum := s.sum
	if kind != recordChecksum {
		s.sum = crc32.Update(s.sum, crc32.MakeTable(crc32.Castagnoli), data)
		sum = s.sum
	}
	b := append(varint(1, kind), varint(2, uint64(sum))...)
	if data != nil {
		b = append(b, field(3, data)...)
	}
	length, padding := uint64(len(b)), (8-len(b)%8)%8
	if padding > 0 {
		length |= uint64(0x80|padding) << 56
	}
	s.Write(binary.LittleEndian.AppendUint64(nil, length))
	s.Write(append(b, make([]byte, padding)...))
}

func (s *segment) entry(index uint64, kind uint64, request []byte) {
	b := append(varint(1, kind), varint(3, index)...)
	s.record(recordEntry, append(b, field(4, request)...))
}

// The requests of the tests.
var (
	requestPut     = append(field(100, nil), field(4, []byte("x"))...)
	requestVersion = append(field(100, nil), field(1300, nil)...)
	requestNewer   = field(2000, nil)
	requestV2      = append(varint(1, 5), append(field(2, []byte("PUT")), field(3, []byte("/0/members"))...)...)
)

// TestCheckLog: a directory is taken only if the database has every write of its log.
func TestCheckLog(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fill func(s *segment)
		want error
	}{
		"all applied":          {func(s *segment) { s.entry(9, 0, requestPut); s.entry(10, 0, requestPut) }, nil},
		"one is not":           {func(s *segment) { s.entry(10, 0, requestPut); s.entry(11, 0, requestPut) }, ErrUnapplied},
		"a new leader":         {func(s *segment) { s.entry(10, 0, requestPut); s.entry(11, 0, nil) }, nil},
		"a member":             {func(s *segment) { s.entry(10, 0, requestPut); s.entry(11, 1, requestPut) }, nil},
		"a version":            {func(s *segment) { s.entry(11, 0, requestVersion); s.entry(12, 0, requestV2) }, nil},
		"a request of later":   {func(s *segment) { s.entry(11, 0, requestNewer) }, ErrUnapplied},
		"replaced by a leader": {func(s *segment) { s.entry(11, 0, requestPut); s.entry(12, 0, requestPut); s.entry(11, 0, nil) }, nil},
		"a received snapshot":  {func(s *segment) { s.record(recordSnapshot, varint(1, 20)) }, ErrUnapplied},
		"an older snapshot":    {func(s *segment) { s.record(recordSnapshot, varint(1, 10)) }, nil},
		"room made in advance": {func(s *segment) { s.entry(10, 0, requestPut); s.Write(make([]byte, 4096)) }, nil},
		"a torn record":        {func(s *segment) { s.entry(10, 0, requestPut); s.Truncate(s.Len() - 9) }, errAny},
		"a flipped bit":        {func(s *segment) { s.entry(10, 0, requestPut); s.Bytes()[s.Len()-10] ^= 1 }, errAny},
		"a gap":                {func(s *segment) { s.entry(12, 0, requestPut) }, errAny},
	} {
		dir := t.TempDir()
		s := &segment{sum: 77} // the end of the segment before
		s.record(recordChecksum, nil)
		c.fill(s)
		check(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%016x-%016x.wal", 1, 5)), s.Bytes(), 0o600))
		check(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%016x-%016x.wal", 0, 0)), []byte("older, and not read"), 0o600))
		check(t, os.WriteFile(filepath.Join(dir, "0.tmp"), []byte("not read"), 0o600))
		err := checkLog(dir)
		var f *fault.Error
		if !errors.Is(err, c.want) && (c.want != errAny || !errors.As(err, &f) || f.Hint == "") {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
	if err := checkLog(t.TempDir()); err == nil {
		t.Error("a directory without a log is taken")
	}
}

// checkLog judges the log of a database that has applied entry 10.
func checkLog(dir string) error {
	log, err := openLog(dir, 10, 10)
	if err != nil {
		return err
	}
	if _, unapplied, err := new(Database).settle(log); err != nil || unapplied == 0 {
		return err
	}
	return ErrUnapplied
}

var errAny = errors.New("any")

// TestDataDirectory: the log beside a database decides, whichever way the database is named.
func TestDataDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	kept := sample()
	for id := range 3 {
		kept.set("members", fmt.Append(nil, id), []byte("{}"))
	}
	db := kept.write(t, filepath.Join(dir, "member", "snap", "db"))
	names := []string{dir, filepath.Join(dir, "member"), db}
	wal := filepath.Join(dir, "member", "wal")
	if _, err := load(t, dir, fresh(t)); err == nil {
		t.Error("a directory without a log is taken")
	}
	check(t, os.Mkdir(wal, 0o700))
	for _, last := range []uint64{40, 41} {
		s := &segment{}
		s.record(recordChecksum, nil)
		s.entry(last, 0, requestPut)
		check(t, os.WriteFile(filepath.Join(wal, fmt.Sprintf("%016x-%016x.wal", 0, 0)), s.Bytes(), 0o600))
		for _, name := range names {
			r, err := load(t, name, fresh(t))
			if errors.Is(err, ErrUnapplied) != (last > 40) || err != nil && last == 40 {
				t.Errorf("%s, last entry %d: %v", name, last, err)
			}
			if err == nil && r.Members != 3 {
				t.Errorf("%s is the directory of one of %d members", name, r.Members)
			}
		}
	}
	elsewhere := filepath.Join(dir, "elsewhere")
	check(t, os.Rename(wal, elsewhere))
	if _, err := Open(dir, elsewhere); !errors.Is(err, ErrUnapplied) {
		t.Errorf("with --wal-dir: %v", err)
	}
	if _, err := Open(db, elsewhere); !errors.Is(err, ErrUnapplied) {
		t.Errorf("the database file with --wal-dir: %v", err)
	}
	if _, err := Open(db, ""); !errors.Is(err, errNoLog) {
		t.Errorf("the database file without its log: %v", err)
	}
}

func TestSeparateLogMustMatchDatabase(t *testing.T) {
	t.Parallel()
	dir, wal, kept := t.TempDir(), t.TempDir(), sample()
	kept.set("members", []byte("1"), []byte(`{"id":1}`))
	kept.write(t, filepath.Join(dir, "member", "snap", "db"))
	for _, c := range []struct {
		member, last uint64
		want         error
	}{{2, 40, errOtherLog}, {1, 39, errOtherLog}, {1, 40, nil}} {
		s := &segment{}
		s.record(recordIdentity, varint(1, c.member))
		s.entry(c.last, 0, requestPut)
		check(t, os.WriteFile(filepath.Join(wal, fmt.Sprintf("%016x-%016x.wal", 0, 0)), s.Bytes(), 0o600))
		d, err := Open(dir, wal)
		if !errors.Is(err, c.want) {
			t.Errorf("%+v: %v", c, err)
		}
		if err == nil {
			check(t, d.Close())
		}
	}
}
