package etcdfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
)

// Constants of the bbolt format. Integers are little-endian, as on every platform that etcd is
// built for.
const (
	pageBytes       = 4096
	pageHeaderBytes = 16
	elementBytes    = 16 // size of each element header; the headers precede the keys and values

	flagBranch   = 0x01
	flagLeaf     = 0x02
	flagMeta     = 0x04
	flagFreelist = 0x10

	bucketElement = 0x01 // marks a leaf element whose value is a bucket
)

func appendPageHeader(b []byte, id uint64, flags uint16, count, overflow int) []byte {
	b = binary.LittleEndian.AppendUint64(b, id)
	b = binary.LittleEndian.AppendUint16(b, flags)
	b = binary.LittleEndian.AppendUint16(b, uint16(count))
	return binary.LittleEndian.AppendUint32(b, uint32(overflow))
}

// pager assigns page IDs and writes pages.
type pager struct {
	out  io.Writer // if nil, pages are only counted
	next uint64
	end  uint64 // exclusive upper bound on the IDs of written pages
	head []byte
	zero [pageBytes]byte // padding
}

// element is one key of a page.
type element struct {
	key, value int // sizes in bytes
	flags      uint32
	child      uint64 // child page ID, for branch elements
}

// write writes a page, followed by overflow pages if the content does not fit. data holds the keys
// and values, and dataBytes is their total size. data may be incomplete if pages are only being
// counted.
func (p *pager) write(flags uint16, elements []element, data []byte, dataBytes int) (id uint64, err error) {
	size := pageHeaderBytes + len(elements)*elementBytes + dataBytes
	pages := (size + pageBytes - 1) / pageBytes
	id = p.next
	p.next += uint64(pages)
	if p.out == nil {
		return id, nil
	}
	if p.next > p.end {
		return 0, ErrChanged
	}
	b := appendPageHeader(p.head[:0], id, flags, len(elements), pages-1)
	at := len(elements) * elementBytes // offset from the element header to its key
	for _, e := range elements {
		if flags == flagBranch {
			b = binary.LittleEndian.AppendUint32(b, uint32(at))
			b = binary.LittleEndian.AppendUint32(b, uint32(e.key))
			b = binary.LittleEndian.AppendUint64(b, e.child)
		} else {
			b = binary.LittleEndian.AppendUint32(b, e.flags)
			b = binary.LittleEndian.AppendUint32(b, uint32(at))
			b = binary.LittleEndian.AppendUint32(b, uint32(e.key))
			b = binary.LittleEndian.AppendUint32(b, uint32(e.value))
		}
		at += e.key + e.value - elementBytes
	}
	p.head = b
	for _, part := range [...][]byte{b, data, p.zero[:pages*pageBytes-size]} {
		if _, err := p.out.Write(part); err != nil {
			return 0, err
		}
	}
	return id, nil
}

// tree builds the B+tree of one bucket, writing each page as soon as it is full.
type tree struct {
	p      *pager
	flags  uint32 // flags for each leaf element
	last   []byte
	levels []*level // leaves first
}

// level holds the page that is currently being filled at one level of the tree.
type level struct {
	elements []element
	data     []byte
	bytes    int    // total size of keys and values, including any omitted from data
	first    []byte // first key of the page
	written  int    // number of pages already written at this level
	page     uint64 // ID of the last page written
}

func newTree(p *pager, flags uint32) *tree { return &tree{p: p, flags: flags, levels: []*level{{}}} }

// fits reports whether another element fits into the page.
func (l *level) fits(bytes int) bool {
	return pageHeaderBytes+(len(l.elements)+1)*elementBytes+l.bytes+bytes <= pageBytes
}

func (l *level) put(e element, key, value []byte) {
	if len(l.elements) == 0 {
		l.first = append(l.first[:0], key...)
	}
	l.elements = append(l.elements, e)
	l.bytes += e.key + e.value
	l.data = append(append(l.data, key...), value...)
}

var errOrder = errors.New("etcdfile: bucket keys must be non-empty and in ascending order")

// add appends a key and its value. value may be nil if pages are only being counted.
func (t *tree) add(key, value []byte, valueBytes int) error {
	if bytes.Compare(key, t.last) <= 0 {
		return errOrder
	}
	t.last = append(t.last[:0], key...)
	leaf := t.levels[0]
	if len(leaf.elements) > 0 && !leaf.fits(len(key)+valueBytes) {
		if err := t.flush(0, len(leaf.elements)); err != nil {
			return err
		}
	}
	leaf.put(element{key: len(key), value: valueBytes, flags: t.flags}, key, value)
	return nil
}

// addChild appends a page to its parent branch. Every branch has at least two children, regardless
// of key length.
func (t *tree) addChild(height int, key []byte, child uint64) error {
	if height == len(t.levels) {
		t.levels = append(t.levels, &level{})
	}
	branch := t.levels[height]
	if n := len(branch.elements); n > 2 && !branch.fits(len(key)) {
		if err := t.flush(height, n-1); err != nil { // keep the last element so that the next page has at least two children
			return err
		}
	}
	branch.put(element{key: len(key), child: child}, key, nil)
	return nil
}

// flush writes a page with the first n elements of a level.
func (t *tree) flush(height, n int) error {
	l := t.levels[height]
	flags := uint16(flagLeaf)
	if height > 0 {
		flags = flagBranch
	}
	bytes := 0
	for _, e := range l.elements[:n] {
		bytes += e.key + e.value
	}
	data := l.data
	if height > 0 || t.p.out != nil { // when only counting, a leaf's data does not include the values
		data = data[:bytes]
	}
	page, err := t.p.write(flags, l.elements[:n], data, bytes)
	if err != nil {
		return err
	}
	l.page = page
	l.written++
	if err := t.addChild(height+1, l.first, page); err != nil {
		return err
	}
	rest := l.data[len(data):]
	l.elements = append(l.elements[:0], l.elements[n:]...)
	l.data = append(l.data[:0], rest...)
	l.bytes -= bytes
	l.first = append(l.first[:0], l.data...) // at most one branch element remains, so data is its key
	return nil
}

// finish writes the remaining pages and returns the ID of the root page, or 0 if there are no keys.
func (t *tree) finish() (root uint64, err error) {
	if len(t.levels[0].elements) == 0 {
		return 0, nil
	}
	for height := 0; ; height++ {
		l := t.levels[height]
		if err := t.flush(height, len(l.elements)); err != nil {
			return 0, err
		}
		if l.written == 1 {
			return l.page, nil
		}
	}
}
