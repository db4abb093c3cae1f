// Package etcdfile writes etcd's database file, which is in bbolt format.
//
// The package builds pages from buckets whose keys are supplied in order. It makes two passes, the
// first to compute the size of the file and the second to write it. Memory use does not grow with
// the size of the file. The package does not define the contents of the buckets, and it cannot read
// or modify an existing file.
//
// The file begins with the two meta pages, which point to the last page, and an empty freelist. The
// leaf and branch pages of each bucket follow in the order in which they fill up, with each branch
// after its children. The page that lists the buckets comes last. The file has no free pages.
package etcdfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
)

// BackupScheduleKey is the row of the bucket meta in which Holdfast records the backup schedule of
// the cluster. etcd and etcdutl keep the row, and do not read it.
const BackupScheduleKey = "holdfastBackupSchedule"

// Bucket is a named bbolt bucket. Sizes and Rows must iterate over the same keys in ascending
// order, and stop if add returns an error.
type Bucket struct {
	Name  string
	Sizes func(add func(key []byte, valueBytes int) error) error
	Rows  func(add func(key, value []byte) error) error
}

// Row is a key-value pair.
type Row struct{ Key, Value []byte }

// NewBucket returns a bucket backed by rows, which must be sorted by key.
func NewBucket(name string, rows []Row) Bucket {
	return Bucket{
		Name: name,
		Sizes: func(add func(key []byte, valueBytes int) error) error {
			for _, r := range rows {
				if err := add(r.Key, len(r.Value)); err != nil {
					return err
				}
			}
			return nil
		},
		Rows: func(add func(key, value []byte) error) error {
			for _, r := range rows {
				if err := add(r.Key, r.Value); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// ErrChanged is returned if the rows of a bucket changed between measuring and writing the file.
var ErrChanged = errors.New("etcdfile: bucket changed while the file was being written")

// File is a database file that has been measured and is ready to be written.
type File struct {
	buckets []Bucket
	root    uint64 // page that lists the buckets
	pages   uint64
}

// New measures a file that contains the given buckets, which must be sorted by name.
func New(buckets []Bucket) (*File, error) {
	f := &File{buckets: buckets}
	var err error
	f.root, f.pages, err = f.layOut(nil)
	return f, err
}

// Size returns the size of the file in bytes.
func (f *File) Size() int64 { return int64(f.pages) * pageBytes }

// Write writes the file to w.
func (f *File) Write(w io.Writer) error {
	for id := range uint64(2) {
		if _, err := w.Write(f.meta(id)); err != nil {
			return err
		}
	}
	root, pages, err := f.layOut(w)
	if err == nil && (root != f.root || pages != f.pages) {
		err = ErrChanged
	}
	return err
}

// layOut lays out the pages of all buckets and writes them to w. If w is nil, it only counts the
// pages.
func (f *File) layOut(w io.Writer) (root, pages uint64, err error) {
	p := &pager{out: w, next: 2, end: f.pages}
	if _, err := p.write(flagFreelist, nil, nil, 0); err != nil {
		return 0, 0, err
	}
	list := newTree(p, bucketElement)
	for _, b := range f.buckets {
		t := newTree(p, 0)
		if w == nil {
			err = b.Sizes(func(key []byte, valueBytes int) error { return t.add(key, nil, valueBytes) })
		} else {
			err = b.Rows(func(key, value []byte) error { return t.add(key, value, len(value)) })
		}
		if err != nil {
			return 0, 0, err
		}
		id, err := t.finish()
		if err != nil {
			return 0, 0, err
		}
		value := bucketValue(id)
		if err := list.add([]byte(b.Name), value, len(value)); err != nil {
			return 0, 0, fmt.Errorf("bucket %s: %w", b.Name, err)
		}
	}
	if root, err = list.finish(); err == nil && root == 0 {
		root, err = p.write(flagLeaf, nil, nil, 0)
	}
	return root, p.next, err
}

// bucketValue returns a bucket's entry in the list of buckets: its root page and a sequence counter
// that etcd does not use. An empty bucket has no page of its own, so an empty leaf is stored inline
// in the value.
func bucketValue(root uint64) []byte {
	b := binary.LittleEndian.AppendUint64(nil, root)
	b = binary.LittleEndian.AppendUint64(b, 0)
	if root == 0 {
		b = appendPageHeader(b, 0, flagLeaf, 0, 0)
	}
	return b
}

const (
	magic   = 0xed0cdaed
	version = 2
)

// meta returns one of the two meta pages. The meta pages have different transaction IDs, and
// readers use the page with the higher ID.
func (f *File) meta(id uint64) []byte {
	b := appendPageHeader(make([]byte, 0, pageBytes), id, flagMeta, 0, 0)
	for _, v := range [...]uint32{magic, version, pageBytes, 0} {
		b = binary.LittleEndian.AppendUint32(b, v)
	}
	const freelist = 2
	for _, v := range [...]uint64{f.root, 0, freelist, f.pages, id} {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	sum := fnv.New64a()
	sum.Write(b[pageHeaderBytes:])
	return binary.LittleEndian.AppendUint64(b, sum.Sum64())[:pageBytes]
}
