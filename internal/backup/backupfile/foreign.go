package backupfile

import "bytes"

// headBytes is the number of leading bytes needed to detect the type of a file.
const headBytes = 20

// foreignFormats lists the file types that are commonly mistaken for a backup or that may contain
// one.
var foreignFormats = []struct {
	at    int
	magic string
	hint  string
}{
	{0, "\x1f\x8b", "the file is compressed. For a Consul snapshot, run: holdfast consul snapshot restore FILE; for a backup, run: gunzip -c FILE | holdfast restore -"},
	{0, "\x28\xb5\x2f\xfd", "the file is compressed; run: zstd -dc FILE | holdfast restore -"},
	{0, "\xfd7zXZ", "the file is compressed; run: xz -dc FILE | holdfast restore -"},
	{0, "BZh", "the file is compressed; run: bzip2 -dc FILE | holdfast restore -"},
	{0, "PK\x03\x04", "the file is a zip archive; unpack it first"},
	{0, "-----BEGIN AGE", "the file is ASCII-armored; convert it to binary with `age`, or use the original file that `holdfast backup create` wrote"},
	{16, "\xed\xda\x0c\xed", "the file is an etcd snapshot or database; run: holdfast import etcd FILE --data-dir NEW"},
}

// notAge returns an error that explains why the file has no valid age header.
func (s *source) notAge() error {
	if len(s.head) == 0 {
		return ErrCorrupt.WithHint("the file is empty")
	}
	if bytes.HasPrefix(s.head, []byte("age-encryption.org/")) {
		return ErrCorrupt.WithHint("the header is truncated or was modified")
	}
	for _, f := range foreignFormats {
		if len(s.head) > f.at && bytes.HasPrefix(s.head[f.at:], []byte(f.magic)) {
			return ErrNoBackup.WithHint("%s", f.hint)
		}
	}
	return ErrNoBackup.WithHint("the file does not start with the header that `holdfast backup create` writes")
}
