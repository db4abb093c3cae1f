package diskspace

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ReleaseZeros frees the disk blocks of the zeros at the end of an existing file, if the file system
// supports holes. The size and the content of the file do not change.
func (v *Volume) ReleaseZeros(path string) (err error) {
	info, err := v.fs.Stat(path)
	if err != nil {
		return err
	}
	f, err := v.fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	if f.Fd() == vfs.InvalidFd {
		return nil
	}
	const block = 16 << 10
	buf, zeros, from := make([]byte, block), make([]byte, block), info.Size()
	for from > 0 {
		start := (from - 1) / block * block
		piece := buf[:from-start]
		if _, err := f.ReadAt(piece, start); err != nil {
			return err
		}
		if !bytes.Equal(piece, zeros[:len(piece)]) {
			break
		}
		from = start
	}
	if from == info.Size() {
		return nil
	}
	if err := punchHole(f.Fd(), from, info.Size()-from); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}
