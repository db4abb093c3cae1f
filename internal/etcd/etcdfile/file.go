// Package etcdfile writes the file that etcd keeps its data in, which is one of bbolt.
//
// Job: pages out of buckets whose keys come in order, once to learn how large the file is and once to write it, in memory that does
// not grow with the file. Non-job: what is in the buckets, reading such a file, changing one.
//
// The file begins with the two meta pages, which name the last one, and an empty list of free pages. Every bucket follows with its
// leaves and branches as they fill up, a branch after its children, and at the end the page that lists the buckets. No page is free.
package etcdfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
)

// Bucket is a named part of the file. Its two functions go through the same keys, in ascending order, and stop at an error of add.
type Bucket struct {
	Name  string
	Sizes func(add func(key []byte, valueBytes int) error) error
	Rows  func(add func(key, value []byte) error) error
}

// Row is a key with its value.
type Row struct{ Key, Value []byte }

// NewBucket returns a bucket whose rows are in memory, in ascending order.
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

// ErrChanged says that a bucket had other rows when it was written than when it was measured.
var ErrChanged = errors.New("etcdfile: a bucket has changed while it was written")

// File is a file that has been measured.
type File struct {
	buckets []Bucket
	root    uint64 // page that lists the buckets
	pages   uint64
}

// New measures the file with these buckets, which must be in ascending order of their names.
func New(buckets []Bucket) (*File, error) {
	f := &File{buckets: buckets}
	var err error
	f.root, f.pages, err = f.lay(nil)
	return f, err
}

// Size returns how many bytes the file has.
func (f *File) Size() int64 { return int64(f.pages) * pageBytes }

// Write writes the file to w.
func (f *File) Write(w io.Writer) error {
	for id := range uint64(2) {
		if _, err := w.Write(f.meta(id)); err != nil {
			return err
		}
	}
	root, pages, err := f.lay(w)
	if err == nil && (root != f.root || pages != f.pages) {
		err = ErrChanged
	}
	return err
}

// lay goes through all buckets. Without a writer it only counts.
func (f *File) lay(w io.Writer) (root, pages uint64, err error) {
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

// bucketValue is what the list of buckets says about one: its root page and a counter that etcd does not use. A bucket without keys
// has no page of its own: an empty leaf is part of the value.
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

// meta returns one of the two meta pages. They differ in the number of the transaction: readers take the higher one.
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
