package backupfile

import "bytes"

// headBytes is how much of a file tells what it is.
const headBytes = 20

// strangers are files that people take for a backup, or that hold one.
var strangers = []struct {
	at    int
	magic string
	hint  string
}{
	{0, "\x1f\x8b", "it is compressed. If it is a snapshot of Consul: holdfast consul snapshot restore FILE; if a backup: gunzip -c FILE | holdfast restore -"},
	{0, "\x28\xb5\x2f\xfd", "it is compressed: zstd -dc FILE | holdfast restore -"},
	{0, "\xfd7zXZ", "it is compressed: xz -dc FILE | holdfast restore -"},
	{0, "BZh", "it is compressed: bzip2 -dc FILE | holdfast restore -"},
	{0, "PK\x03\x04", "it is a zip archive: unpack it first"},
	{0, "-----BEGIN AGE", "it is text: `age` can make a file of it, or take the one that `holdfast backup` wrote"},
	{16, "\xed\xda\x0c\xed", "it is a snapshot or the database of an etcd: holdfast import etcd FILE --data-dir NEW"},
}

// notAge explains why a file has no header.
func (s *source) notAge() error {
	if len(s.head) == 0 {
		return ErrDamaged.WithHint("it is empty")
	}
	if bytes.HasPrefix(s.head, []byte("age-encryption.org/")) {
		return ErrDamaged.WithHint("it ends within its header, or the header was changed")
	}
	for _, f := range strangers {
		if len(s.head) > f.at && bytes.HasPrefix(s.head[f.at:], []byte(f.magic)) {
			return ErrNoBackup.WithHint("%s", f.hint)
		}
	}
	return ErrNoBackup.WithHint("it does not begin as a file of `holdfast backup` does")
}
