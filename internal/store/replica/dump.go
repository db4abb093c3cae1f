package replica

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/raft/v3/raftpb"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
)

// logLocation identifies the log to read.
type logLocation struct {
	fs   vfs.FS
	dir  string // the data directory
	ring *seal.Keyring
}

// Logged is one result of ReadLog: an entry or, if Missing is nonzero, a gap. A gap means that the
// entries from Index to Missing are not in the log, because they were trimmed or because the member
// received a snapshot instead.
type Logged struct {
	Entry
	Committed bool // whether this log shows that the entry is committed
	Missing   uint64
}

// ReadLog calls f with every valid entry in the log of the data directory dir, in order. It is
// meant for inspection tools and modifies nothing. If the member is running, ReadLog sees the log
// as of some point after the call began.
//
// Entries replaced by a received snapshot are reported as missing, unless the log already contained
// them and knew them to be committed. Segments retained by a fault injection build are read as if
// they had never been removed.
func ReadLog(fs vfs.FS, dir string, ring *seal.Keyring, f func(Logged) error) error {
	l := logLocation{fs, dir, ring}
	const tries, moves = 5, 100 // a running member may append to the newest segment or remove the oldest during the read
	for n := 1; ; n++ {
		d, err := readDump(l)
		if err == nil {
			return errors.Join(d.each(f), d.close())
		}
		if n >= moves || !isNotExist(err) && (n >= tries || !errors.Is(err, seal.ErrCorrupt)) {
			return err
		}
	}
}

// dump is a log that is being read. Its pieces are contiguous and do not overlap.
type dump struct {
	id      logID
	readers []*seal.StreamReader
	pieces  []piece
	commit  uint64
}

// piece describes the entries [from, to] of one frame. A nil reader means that the entries are
// missing.
type piece struct {
	from, to uint64
	reader   *seal.StreamReader
	ref      seal.FrameRef
}

func readMarker(l logLocation) (marker, error) {
	data, err := seal.ReadFile(l.fs, l.ring, l.fs.PathJoin(l.dir, layout.Current))
	if err != nil {
		return marker{}, fmt.Errorf("read %s: %w", layout.Current, err)
	}
	return decodeMarker(data)
}

func readDump(l logLocation) (_ *dump, err error) {
	m, err := readMarker(l)
	if err != nil {
		return nil, err
	}
	view, paths, err := viewLog(l)
	if err != nil {
		return nil, err
	}
	d := &dump{id: m.id}
	defer func() {
		if err != nil {
			err = errors.Join(err, d.close())
		}
	}()
	if d.readers, _, err = seal.OpenChain(view, l.ring, paths); err != nil {
		return nil, fmt.Errorf("failed to open the log: %w", err)
	}
	var confs confTracker
	for i, r := range d.readers {
		if err := d.readSegment(r, i == 0, &confs); err != nil {
			return nil, fmt.Errorf("segment %d: %w", r.Segment(), err)
		}
	}
	d.commit = max(d.commit, confs.committed)
	return d, d.align(m.start)
}

// readSegment reads one segment and adds its frames to the dump.
func (d *dump) readSegment(r *seal.StreamReader, first bool, confs *confTracker) error {
	id, base, err := decodeContext(r.Context())
	if err != nil {
		return err
	}
	if id != d.id {
		return fmt.Errorf("the segment belongs to member %x of cluster %x, but the marker belongs to member %x of cluster %x: %w", id.member, id.cluster, d.id.member, d.id.cluster, errMalformed)
	}
	if first {
		d.skipTo(base.index)
	}
	for {
		payload, ref, err := r.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		c, err := decodeRecord(payload)
		if err != nil {
			return err
		}
		confs.observe(c.entries)
		if c.kind == recordReset {
			d.reset(c.prev.index) // must precede marking the entries below the snapshot as committed
		}
		if c.hasHard {
			d.commit = max(d.commit, c.hard.commit)
		}
		if len(c.entries) == 0 {
			continue
		}
		from := c.entries[0].GetIndex()
		d.truncate(from)
		d.skipTo(from - 1)
		d.pieces = append(d.pieces, piece{from, from + uint64(len(c.entries)) - 1, r, ref})
	}
}

func (d *dump) last() uint64 {
	if n := len(d.pieces); n > 0 {
		return d.pieces[n-1].to
	}
	return 0
}

// skipTo marks the entries up to index as missing.
func (d *dump) skipTo(index uint64) {
	if last := d.last(); last < index {
		d.pieces = append(d.pieces, piece{from: last + 1, to: index})
	}
}

// truncate drops the entries at and after index.
func (d *dump) truncate(index uint64) {
	for n := len(d.pieces); n > 0 && d.pieces[n-1].to >= index; n-- {
		if p := &d.pieces[n-1]; p.from < index {
			p.to = index - 1
			return
		}
		d.pieces = d.pieces[:n-1]
	}
}

// reset handles a snapshot at index. It drops entries that were not known to be committed, because
// the snapshot may reflect different entries.
func (d *dump) reset(index uint64) {
	d.truncate(min(d.commit, index) + 1)
	d.skipTo(index)
	d.commit = max(d.commit, index)
}

// align mirrors the recovery that a member performs after crashing between switching to a received
// snapshot and resetting its log.
func (d *dump) align(start position) error {
	if d.last() < start.index {
		d.reset(start.index)
		return nil
	}
	i := slices.IndexFunc(d.pieces, func(p piece) bool { return p.from <= start.index && start.index <= p.to })
	if i < 0 || d.pieces[i].reader == nil {
		return nil
	}
	entries, err := d.pieces[i].entries()
	if err == nil && entries[start.index-d.pieces[i].from].GetTerm() != start.term {
		d.reset(start.index)
	}
	return err
}

func (p *piece) entries() ([]*pb.Entry, error) {
	payload, err := p.reader.ReadFrame(p.ref)
	if err != nil {
		return nil, err
	}
	c, err := decodeRecord(payload)
	if err != nil {
		return nil, err
	}
	return c.entries[:p.to-p.from+1], nil
}

func (d *dump) each(f func(Logged) error) error {
	for i := range d.pieces {
		p := &d.pieces[i]
		if p.reader == nil {
			l := Logged{Index: p.from, Committed: p.to <= d.commit, Missing: p.to}
			if p.to == 1 { // index 1 is the cluster bootstrap, which has no log entry
				l = Logged{Index: 1, Term: 1, Committed: true}
			}
			if err := f(l); err != nil {
				return err
			}
			continue
		}
		entries, err := p.entries()
		if err != nil {
			return err
		}
		for _, e := range entries {
			l := Logged{Index: e.GetIndex(), Term: e.GetTerm(), Data: e.GetData(), Committed: e.GetIndex() <= d.commit}
			if e.GetType() == pb.EntryConfChangeV2 {
				_, context, err := decodeConf(e)
				if err != nil {
					return err
				}
				_, l.Conf = splitConfContext(context)
				l.Data = nil
			}
			if err := f(l); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d *dump) close() (err error) {
	for _, r := range d.readers {
		err = errors.Join(err, r.Close())
	}
	d.readers = nil
	return err
}

// logView is a file system view that presents retained segments at their original paths and a
// frozen copy of the newest segment.
type logView struct {
	vfs.FS
	kept   map[string]string // current path by original path
	newest string
	frozen vfs.FS // holds the copy of the newest segment
}

// Open opens a file for reading.
func (v *logView) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	if name == v.newest {
		return v.frozen.Open(name, o...)
	}
	if at, ok := v.kept[name]; ok {
		name = at
	}
	return v.FS.Open(name, o...)
}

// viewLog returns a view of a log and the paths of its segments, including retained segments.
func viewLog(l logLocation) (*logView, []string, error) {
	dir := l.fs.PathJoin(l.dir, layout.Log)
	numbers, err := listSegments(l.fs, dir)
	if err != nil {
		return nil, nil, err
	}
	if len(numbers) == 0 {
		return nil, nil, ErrRolledBack.WithHint("%s contains no log segments; %s", dir, rejoinHint)
	}
	v := &logView{FS: l.fs, kept: map[string]string{}, newest: l.fs.PathJoin(dir, segmentName(numbers[len(numbers)-1]))}
	for first := numbers[0]; first > 1; first-- {
		at := l.fs.PathJoin(dir, keptName, segmentName(first-1)+keptSuffix)
		if _, err := l.fs.Stat(at); isNotExist(err) {
			break
		} else if err != nil {
			return nil, nil, err
		}
		v.kept[l.fs.PathJoin(dir, segmentName(first-1))] = at
		numbers = slices.Insert(numbers, 0, first-1)
	}
	paths := make([]string, len(numbers))
	for i, n := range numbers {
		paths[i] = l.fs.PathJoin(dir, segmentName(n))
	}
	v.frozen, err = freeze(l.fs, dir, v.newest)
	return v, paths, err
}

// freeze copies a segment that the member may still be writing. The segment is copied backward from
// the end. Because the member writes sequentially, all data that precedes the last copied byte is
// complete.
func freeze(fs vfs.FS, dir, path string) (vfs.FS, error) {
	in, err := fs.Open(path)
	if err != nil {
		return nil, err
	}
	defer in.Close() // opened read-only
	info, err := in.Stat()
	if err != nil {
		return nil, err
	}
	data := make([]byte, info.Size())
	const step = 64 << 10
	for end := int64(len(data)); end > 0; {
		at := max(end-step, 0)
		if _, err := in.ReadAt(data[at:end], at); err != nil && !errors.Is(err, io.EOF) {
			return nil, err
		}
		end = at
	}
	mem := vfs.NewMem()
	if err := mem.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	out, err := mem.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	_, err = out.Write(data)
	return mem, errors.Join(err, out.Close())
}

// A fault injection build can retain trimmed segments. Retained segments are moved to a separate
// directory and named like temporary files so that the scrubber skips them. A moved segment would
// fail verification, because its encryption is bound to the original path.
const (
	keptName   = "kept"
	keptSuffix = ".tmp"
)

// keepSegment moves a segment to the directory of retained segments instead of removing it.
func keepSegment(fs vfs.FS, path string) error {
	dir := fs.PathJoin(fs.PathDir(path), keptName)
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return fs.Rename(path, fs.PathJoin(dir, fs.PathBase(path)+keptSuffix))
}
