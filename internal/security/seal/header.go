package seal

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"path"
	"path/filepath"
	"strings"
)

// Every sealed file starts with a plaintext header, a salt and a key commitment. The header is
// authenticated because it is an input to the key derivation.
const (
	headerSize   = 64
	preambleSize = headerSize + saltSize + commitmentSize

	magicFile = "\x89HFS\r\n\x1a\n"

	formatObject = 1 // docs/formats/sealed-object.md
	formatStream = 2 // docs/formats/sealed-stream.md
	// Format 3 is reserved for objects with stored random nonces, for strict FIPS 140 modes.
)

// class identifies the purpose of a file, so that each purpose uses a separate key. The values are
// stored on disk.
type class uint8

const (
	classLog      class = 1 // Raft log and audit log segments
	classTable    class = 2 // Pebble's sst and blob files
	classManifest class = 3 // Pebble's MANIFEST
	classSmall    class = 4 // OPTIONS, markers, WriteFile
	classWAL      class = 5 // Pebble's write-ahead log, which Holdfast does not use
	classEnd      class = 6
)

// label returns the name of the class as used in key derivation.
func (c class) label() string {
	return [classEnd]string{"", "log", "table", "manifest", "small", "wal"}[c]
}

// header is the plaintext header of a sealed file.
type header struct {
	format      uint8
	class       class
	generation  uint32
	store       [16]byte
	incarnation uint32
	number      uint64 // segment number for a stream; keyring sequence at creation for an object
	file        [16]byte
}

func castagnoli() *crc32.Table { return crc32.MakeTable(crc32.Castagnoli) }

func (h header) encode() []byte {
	b := make([]byte, 0, headerSize)
	b = append(b, magicFile...)
	b = append(b, h.format, byte(h.class), 0, 0)
	b = binary.BigEndian.AppendUint32(b, h.generation)
	b = append(b, h.store[:]...)
	b = binary.BigEndian.AppendUint32(b, h.incarnation)
	b = binary.BigEndian.AppendUint64(b, h.number)
	b = append(b, h.file[:]...)
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli()))
}

// parseHeader parses b and performs all checks that do not require a key.
func parseHeader(file string, b []byte) (h header, err error) {
	if len(b) < headerSize {
		return h, corruptAt(ErrCorrupt, file, int64(len(b)), "the header is truncated")
	}
	b = b[:headerSize]
	if !bytes.Equal(b[:8], []byte(magicFile)) {
		return h, corruptAt(ErrCorrupt, file, 0, "the file does not start with the magic number of an encrypted file")
	}
	if crc32.Checksum(b[:60], castagnoli()) != binary.BigEndian.Uint32(b[60:]) {
		return h, corruptAt(ErrCorrupt, file, 60, "header checksum mismatch")
	}
	h = header{format: b[8], class: class(b[9]), generation: binary.BigEndian.Uint32(b[12:]), incarnation: binary.BigEndian.Uint32(b[32:]), number: binary.BigEndian.Uint64(b[36:])}
	copy(h.store[:], b[16:])
	copy(h.file[:], b[44:])
	if h.format != formatObject && h.format != formatStream {
		return h, corruptAt(ErrCorrupt, file, 8, "format %d is not supported by this version", h.format)
	}
	if h.class == 0 || h.class >= classEnd {
		return h, corruptAt(ErrCorrupt, file, 9, "class %d is not supported by this version", h.class)
	}
	if b[10] != 0 || b[11] != 0 {
		return h, corruptAt(ErrCorrupt, file, 10, "flags %02x%02x are not supported by this version", b[10], b[11])
	}
	return h, nil
}

// placeBelow returns the place that a file's key is bound to, which is the clean, slash-separated
// path of name relative to dir. For a file that Pebble writes under a temporary name and then
// renames, placeBelow uses the final name.
func placeBelow(dir, name string) (string, bool) {
	d, p := path.Clean(filepath.ToSlash(dir)), path.Clean(filepath.ToSlash(name))
	switch {
	case d == ".":
		if path.IsAbs(p) {
			return "", false
		}
	case d == "/":
		if !path.IsAbs(p) {
			return "", false
		}
		p = strings.TrimPrefix(p, "/")
	default:
		rest, ok := strings.CutPrefix(p, d+"/")
		if !ok {
			return "", false
		}
		p = rest
	}
	if p == "" || p == "." || p == ".." || strings.HasPrefix(p, "../") {
		return "", false
	}
	folder, base := path.Split(p)
	return folder + canonicalBase(base), true
}

// canonicalBase maps temporary.N.dbtmp to OPTIONS-N, the name that Pebble later renames it to.
func canonicalBase(base string) string {
	if n, ok := strings.CutPrefix(base, "temporary."); ok {
		if n, ok := strings.CutSuffix(n, ".dbtmp"); ok && allDigits(n) {
			return "OPTIONS-" + n
		}
	}
	return base
}

func allDigits(s string) bool {
	for _, c := range []byte(s) {
		if c < '0' || c > '9' {
			return false
		}
	}
	return s != ""
}
