package state

import (
	"cmp"
	"encoding/binary"
	"math/bits"
	"slices"

	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	// windowSize is the number of recent sequence numbers tracked per boot. A proposal older than
	// the window cannot be deduplicated and is dropped. The caller of a proposal that old has
	// already received a result or timed out.
	windowSize = 1024
	// bootsKept is the number of boots remembered per member. More than two are needed only if a
	// member restarts again while proposals from its earlier boots are still in flight.
	bootsKept = 4
)

// window records which sequence numbers have been applied for one boot of one member.
type window struct {
	member, boot uint64
	used         uint64 // index of the last entry that used this window; the least recently used boot is evicted
	high         uint64
	bits         [windowSize / 64]uint64 // bit seq%windowSize is set if seq was seen, for high-windowSize < seq <= high
	dirty        bool
}

func (w *window) bit(seq uint64) (word *uint64, mask uint64) {
	at := seq % windowSize
	return &w.bits[at/64], 1 << (at % 64)
}

// low returns the lowest sequence number that is remembered.
func (w *window) low() uint64 {
	if w.high > windowSize {
		return w.high - windowSize + 1
	}
	return 1
}

// admit records seq and reports whether it is new.
func (w *window) admit(seq uint64) bool {
	if w.high >= windowSize && seq <= w.high-windowSize {
		return false
	}
	if seq > w.high {
		if seq-w.high >= windowSize {
			w.bits = [windowSize / 64]uint64{}
		} else {
			for s := w.high; s != seq; { // seq may be the maximum uint64
				s++
				word, mask := w.bit(s)
				*word &^= mask
			}
		}
		w.high = seq
	}
	word, mask := w.bit(seq)
	if *word&mask != 0 {
		return false
	}
	*word |= mask
	return true
}

// windows holds the windows of all members, sorted by member and boot.
type windows []*window

// admit records proposal p from the entry at index and reports whether p is new. The rows of
// evicted boots are deleted in batch b.
func (ws *windows) admit(p Proposal, index uint64, b *storage.Batch) bool {
	first, _ := slices.BinarySearchFunc(*ws, p.Member, func(w *window, m uint64) int { return cmp.Compare(w.member, m) })
	end := first
	oldest := first
	for ; end < len(*ws) && (*ws)[end].member == p.Member; end++ {
		w := (*ws)[end]
		if w.boot == p.Boot {
			w.used, w.dirty = index, true
			return w.admit(p.Seq)
		}
		if w.used < (*ws)[oldest].used {
			oldest = end
		}
	}
	if end-first >= bootsKept {
		b.Delete(windowKey(p.Member, (*ws)[oldest].boot))
		*ws = slices.Delete(*ws, oldest, oldest+1)
		end--
	}
	at := first
	for at < end && (*ws)[at].boot < p.Boot {
		at++
	}
	w := &window{member: p.Member, boot: p.Boot, used: index, dirty: true}
	*ws = slices.Insert(*ws, at, w)
	return w.admit(p.Seq)
}

// forget drops the windows of a removed member. The windows are no longer needed, because all
// proposals from a removed member are rejected.
func (ws *windows) forget(member uint64, b *storage.Batch) {
	*ws = slices.DeleteFunc(*ws, func(w *window) bool {
		if w.member != member {
			return false
		}
		b.Delete(windowKey(member, w.boot))
		return true
	})
}

// write writes the rows of the modified windows to b.
func (ws windows) write(b *storage.Batch) {
	var buf []byte
	for _, w := range ws {
		if w.dirty {
			buf = w.append(buf[:0])
			b.Set(windowKey(w.member, w.boot), buf)
			w.dirty = false
		}
	}
}

// append appends the encoded row. The row lists the missing sequence numbers, because there are
// usually none.
func (w *window) append(b []byte) []byte {
	b = binary.AppendUvarint(append(b, rowVersion), w.used)
	b = binary.AppendUvarint(b, w.high)
	missing := min(w.high, windowSize)
	for _, word := range w.bits {
		missing -= uint64(bits.OnesCount64(word))
	}
	b = binary.AppendUvarint(b, missing)
	if missing == 0 {
		return b
	}
	low := w.low()
	last := low
	for s := low; s < w.high; s++ {
		if word, mask := w.bit(s); *word&mask == 0 {
			b = binary.AppendUvarint(b, s-last)
			last = s
		}
	}
	return b
}

func decodeWindow(rest, value []byte) (*window, error) {
	k := decoder{B: rest}
	w := &window{member: k.Fixed64(), boot: k.Fixed64()}
	if err := k.rowErr(tableWindow); err != nil {
		return nil, err
	}
	d := rowDecoder(value)
	w.used, w.high = d.Uvarint(), d.Uvarint()
	low := w.low()
	for s := low; s <= w.high && s != 0; s++ {
		word, mask := w.bit(s)
		*word |= mask
	}
	for s, n := low, d.Count(1); n > 0; n-- {
		s += d.Uvarint()
		if s >= w.high {
			d.Fail()
			break
		}
		word, mask := w.bit(s)
		*word &^= mask
	}
	return w, d.rowErr(tableWindow)
}

func loadWindows(r storage.Reader) (windows, error) {
	var ws windows
	err := readRows(r, tableWindow, func(rest, value []byte) error {
		w, err := decodeWindow(rest, value)
		ws = append(ws, w)
		return err
	})
	return ws, err
}
