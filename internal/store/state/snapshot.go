package state

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/limits"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The snapshot stream transfers the entire state to another member. See
// docs/formats/snapshot-stream.md.
const (
	streamMagic   = "HFSTATE\n"
	streamVersion = 1

	frameBytes = 256 << 10 // size at which a frame is written
	loadBytes  = 1 << 20   // size at which a batch of rows is stored
)

// Errors from reading a snapshot stream. The engine must be discarded after any of these errors.
var (
	errStream         = errors.New("state: snapshot stream is corrupt")
	errEngineNotEmpty = errors.New("state: cannot load a snapshot into a non-empty engine")
)

// SnapshotInfo describes a snapshot.
type SnapshotInfo struct {
	Index, Term      uint64 // index and term of the last applied entry
	Cluster          uint64
	Level            uint32
	Voters, Learners []uint64 // sorted

	// The following fields are derived from the rows and are not part of the stream header.
	Revision int64 // revision of SpaceEtcd
	Time     int64 // latest time in any entry, in Unix milliseconds

	Digest, Origin uint64 // see Position
}

// Position returns the position of the last applied entry.
func (i SnapshotInfo) Position() Position { return Position{i.Index, i.Term, i.Digest, i.Origin} }

// Snapshot is the entire state at one index. Obsolete data is retained on disk until the snapshot
// is closed.
type Snapshot struct {
	machine *Machine
	rows    *storage.Snapshot
	info    SnapshotInfo
}

// NewSnapshot returns a snapshot of the current state. It may be called concurrently with Apply.
// The caller must close the snapshot.
func (m *Machine) NewSnapshot() (*Snapshot, error) {
	rows := m.engine.NewSnapshot()
	info, err := ReadInfo(rows)
	if err != nil {
		return nil, errors.Join(err, rows.Close())
	}
	return &Snapshot{machine: m, rows: rows, info: info}, nil
}

// ReadInfo describes the state in r without opening it.
func ReadInfo(r storage.Reader) (SnapshotInfo, error) {
	view, clock, err := loadCluster(r)
	if err != nil {
		return SnapshotInfo{}, err
	}
	space, err := mvcc.OpenSpace(r, mvcc.SpaceEtcd)
	if err != nil {
		return SnapshotInfo{}, err
	}
	info := SnapshotInfo{
		Index: clock.Index, Term: clock.Term, Cluster: view.cluster, Level: view.level,
		Revision: space.Revision(), Time: clock.time, Digest: clock.Digest, Origin: clock.Origin,
	}
	info.Voters, info.Learners = view.confState()
	return info, nil
}

// Info describes the snapshot.
func (s *Snapshot) Info() SnapshotInfo { return s.info }

// Close releases the snapshot.
func (s *Snapshot) Close() error { return s.rows.Close() }

// append appends the first frame of a stream.
func (i SnapshotInfo) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, i.Cluster)
	b = binary.AppendUvarint(binary.AppendUvarint(b, i.Index), i.Term)
	b = binary.AppendUvarint(b, uint64(i.Level))
	for _, ids := range [...][]uint64{i.Voters, i.Learners} {
		b = binary.AppendUvarint(b, uint64(len(ids)))
		for _, id := range ids {
			b = binary.BigEndian.AppendUint64(b, id)
		}
	}
	return b
}

func decodeInfo(b []byte) (SnapshotInfo, error) {
	d := decoder{B: b}
	i := SnapshotInfo{Cluster: d.Fixed64(), Index: d.Uvarint(), Term: d.Uvarint(), Level: d.Uvarint32()}
	for _, ids := range [...]*[]uint64{&i.Voters, &i.Learners} {
		if n := d.Count(8); n > 0 {
			*ids = make([]uint64, n)
			for j := range *ids {
				(*ids)[j] = d.Fixed64()
			}
		}
	}
	if !d.Done() {
		return SnapshotInfo{}, fmt.Errorf("%w: header", errStream)
	}
	return i, nil
}

// streamWriter writes length-prefixed frames. The final digest covers all preceding bytes.
type streamWriter struct {
	w      io.Writer
	digest hash.Hash
	frame  []byte
	rows   uint64
	last   []byte // the previous row's key
}

func (s *streamWriter) write(b []byte) error {
	s.digest.Write(b)
	_, err := s.w.Write(b)
	return err
}

// flush writes the current frame unless it is empty, because an empty frame marks the end of the
// stream.
func (s *streamWriter) flush() error {
	if len(s.frame) == 0 {
		return nil
	}
	var head [binary.MaxVarintLen64]byte
	if err := s.write(binary.AppendUvarint(head[:0], uint64(len(s.frame)))); err != nil {
		return err
	}
	err := s.write(s.frame)
	s.frame = s.frame[:0]
	return err
}

func (s *streamWriter) row(key, value []byte) error {
	s.add(key, value)
	if len(s.frame) < frameBytes {
		return nil
	}
	return s.flush()
}

// add appends a row to the frame.
func (s *streamWriter) add(key, value []byte) {
	shared := 0
	for shared < len(key) && shared < len(s.last) && key[shared] == s.last[shared] {
		shared++
	}
	s.frame = binary.AppendUvarint(s.frame, uint64(shared))
	s.frame = wire.AppendBytes(wire.AppendBytes(s.frame, key[shared:]), value)
	s.last = append(s.last[:0], key...)
	s.rows++
}

// begin writes the stream header.
func (s *streamWriter) begin(i SnapshotInfo) error {
	if err := s.write(append([]byte(streamMagic), streamVersion)); err != nil {
		return err
	}
	s.frame = i.append(s.frame)
	return s.flush()
}

// end writes the stream trailer.
func (s *streamWriter) end() error {
	if err := s.flush(); err != nil {
		return err
	}
	if err := s.write(binary.AppendUvarint([]byte{0}, s.rows)); err != nil {
		return err
	}
	_, err := s.w.Write(s.digest.Sum(nil))
	return err
}

// Write writes the state to w. Its memory use is bounded by the size of the largest row.
func (s *Snapshot) Write(w io.Writer) error {
	out := &streamWriter{w: w, digest: sha256.New()}
	if err := out.begin(s.info); err != nil {
		return err
	}
	it, err := s.rows.NewIter(storage.Span{})
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		value := it.Value()
		if it.Err() != nil {
			break // Close also returns the error
		}
		if faultinject.ForgetRevocation.Planted() && bytes.Contains(it.Key(), []byte(revokedPrefix)) {
			continue
		}
		err = out.row(it.Key(), value)
	}
	if cerr := it.Close(); cerr != nil {
		err = cerr
	}
	if err != nil {
		return fmt.Errorf("state: snapshot: %w", err)
	}
	return out.end()
}

// ReadSnapshot reads a stream into an empty engine and verifies it. Open rejects the engine until
// the whole stream has been verified. The rows that are local to the sender are rebuilt; see
// mvcc.Receiver. The rows are durable only after the engine is flushed.
func ReadSnapshot(r io.Reader, e *storage.Engine) (SnapshotInfo, error) {
	return readSnapshot(r, e, func([]byte) bool { return true })
}

// readSnapshot is like ReadSnapshot, but stores only the rows for which keep returns true.
func readSnapshot(r io.Reader, e *storage.Engine, keep func(key []byte) bool) (SnapshotInfo, error) {
	if empty, err := isEmpty(e); err != nil {
		return SnapshotInfo{}, err
	} else if !empty {
		return SnapshotInfo{}, errEngineNotEmpty
	}
	in := newStreamReader(r)
	info, err := in.header()
	if err != nil {
		return SnapshotInfo{}, err
	}
	if info.Level > MaxLevel {
		return SnapshotInfo{}, fmt.Errorf("%w: the cluster is at level %d, but this build supports only level %d", ErrLevelUnknown, info.Level, MaxLevel)
	}
	if err := prepareEngine(e, info.Level); err != nil {
		return SnapshotInfo{}, err
	}
	l := loader{e: e, b: e.NewBatch(), spaces: mvcc.NewReceiver(e), keep: keep}
	if err := cmp.Or(l.load(in), l.b.Close(), l.spaces.Close()); err != nil {
		return SnapshotInfo{}, err
	}
	stored, err := ReadInfo(e)
	if err != nil {
		return SnapshotInfo{}, err
	}
	if !bytes.Equal(stored.append(nil), info.append(nil)) {
		return SnapshotInfo{}, fmt.Errorf("%w: header does not match the rows", errStream)
	}
	return stored, nil
}

// CheckSnapshot reads a stream without storing it, and verifies the frames, the row order and the
// digest. It passes each row to each.
func CheckSnapshot(r io.Reader, each func(key, value []byte) error) (SnapshotInfo, error) {
	in := newStreamReader(r)
	info, err := in.header()
	if err != nil {
		return SnapshotInfo{}, err
	}
	for {
		frame, err := in.frame()
		if err != nil {
			return SnapshotInfo{}, err
		}
		if len(frame) == 0 {
			return info, in.trailer()
		}
		d := decoder{B: frame}
		for len(d.B) > 0 {
			key, value, err := in.row(&d)
			if err == nil {
				err = each(key, value)
			}
			if err != nil {
				return SnapshotInfo{}, err
			}
		}
	}
}

func isEmpty(e *storage.Engine) (bool, error) {
	it, err := e.NewIter(storage.Span{})
	if err != nil {
		return false, err
	}
	some := it.First()
	return !some, it.Close()
}

// loader writes rows into an engine. The cluster row is written only after the trailer is verified,
// because Open treats an engine without a cluster row as empty.
type loader struct {
	e       *storage.Engine
	b       *storage.Batch // the machine's own rows
	spaces  *mvcc.Receiver // all other rows
	keep    func(key []byte) bool
	cluster []byte
}

func (l *loader) load(in *streamReader) error {
	for {
		frame, err := in.frame()
		if err != nil {
			return err
		}
		if len(frame) == 0 {
			break
		}
		if err := l.rows(in, frame); err != nil {
			return err
		}
		if l.b.Bytes() >= loadBytes {
			if err := l.e.Apply(l.b); err != nil {
				return err
			}
			l.b.Reset()
		}
	}
	if err := in.trailer(); err != nil {
		return err
	}
	if l.cluster == nil {
		return fmt.Errorf("%w: missing cluster row", errStream)
	}
	if err := l.spaces.Finish(); err != nil {
		return streamError(err)
	}
	l.b.Set(clusterKey(), l.cluster)
	return l.e.Apply(l.b)
}

func (l *loader) rows(in *streamReader, frame []byte) error {
	d := decoder{B: frame}
	for len(d.B) > 0 {
		key, value, err := in.row(&d)
		if err != nil {
			return err
		}
		switch {
		case bytes.Equal(key, clusterKey()):
			l.cluster = append([]byte{}, value...)
		case !l.keep(key):
		case key[0] == machineSpace:
			l.b.Set(key, value)
		default:
			if err := l.spaces.Add(key, value); err != nil {
				return streamError(err)
			}
		}
	}
	return nil
}

// streamError attributes a row that cannot be decoded to the stream, so that a caller does not
// mistake the error for corruption of its own state.
func streamError(err error) error {
	if errors.Is(err, storage.ErrCorrupt) {
		return fmt.Errorf("%w: %v", errStream, err)
	}
	return err
}

// streamReader reads frames and computes their digest.
type streamReader struct {
	r      *bufio.Reader
	digest hash.Hash
	buf    bytes.Buffer
	key    []byte
	rows   uint64
}

func newStreamReader(r io.Reader) *streamReader {
	return &streamReader{r: bufio.NewReaderSize(r, 64<<10), digest: sha256.New()}
}

// ReadByte reads one byte for ReadUvarint.
func (s *streamReader) ReadByte() (byte, error) {
	b, err := s.r.ReadByte()
	if err == nil {
		s.digest.Write([]byte{b})
	}
	return b, err
}

func (s *streamReader) header() (SnapshotInfo, error) {
	var head [len(streamMagic) + 1]byte
	if _, err := io.ReadFull(s.r, head[:]); err != nil {
		return SnapshotInfo{}, fmt.Errorf("%w: %w", errStream, err)
	}
	if string(head[:len(streamMagic)]) != streamMagic {
		return SnapshotInfo{}, fmt.Errorf("%w: not a snapshot stream", errStream)
	}
	if v := head[len(streamMagic)]; v != streamVersion {
		return SnapshotInfo{}, fmt.Errorf("%w: version %d", errStream, v)
	}
	s.digest.Write(head[:])
	frame, err := s.frame()
	if err != nil {
		return SnapshotInfo{}, err
	}
	return decodeInfo(frame)
}

// frame returns the next frame. An empty frame marks the end of the stream. Memory is allocated for
// the bytes actually received, not for the declared length.
func (s *streamReader) frame() ([]byte, error) {
	n, err := binary.ReadUvarint(s)
	if err != nil {
		return nil, fmt.Errorf("%w: frame: %w", errStream, err)
	}
	if n > limits.SnapshotFrame { // no row is that large
		return nil, fmt.Errorf("%w: frame of %d bytes is too large", errStream, n)
	}
	s.buf.Reset()
	if _, err := io.CopyN(&s.buf, s.r, int64(n)); err != nil {
		return nil, fmt.Errorf("%w: frame: %w", errStream, err)
	}
	s.digest.Write(s.buf.Bytes())
	return s.buf.Bytes(), nil
}

// row reads one row of a frame. Keys must be in ascending order and start with a byte that this
// build recognizes.
func (s *streamReader) row(d *decoder) (key, value []byte, err error) {
	shared := d.Uvarint()
	suffix := d.Take(d.Uvarint())
	value = d.Take(d.Uvarint())
	if d.Bad || shared > uint64(len(s.key)) {
		return nil, nil, fmt.Errorf("%w: row", errStream)
	}
	// The shared prefix is equal, so it is enough to compare the suffixes.
	if rest := s.key[shared:]; len(s.key) > 0 && bytes.Compare(suffix, rest) <= 0 {
		return nil, nil, fmt.Errorf("%w: rows out of order", errStream)
	}
	s.key = append(s.key[:shared], suffix...)
	if len(s.key) < 2 || !knownSpace(s.key[0]) {
		return nil, nil, fmt.Errorf("%w: row belongs to an unknown table", errStream)
	}
	s.rows++
	return s.key, value, nil
}

// trailer checks the number of rows and the digest.
func (s *streamReader) trailer() error {
	rows, err := binary.ReadUvarint(s)
	if err != nil {
		return fmt.Errorf("%w: trailer: %w", errStream, err)
	}
	want := s.digest.Sum(nil)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(s.r, got); err != nil {
		return fmt.Errorf("%w: trailer: %w", errStream, err)
	}
	if rows != s.rows || !bytes.Equal(got, want) {
		return fmt.Errorf("%w: digest mismatch after %d rows", errStream, s.rows)
	}
	return nil
}

// Hash returns a checksum of the machine's metadata and of all readable data in every space.
// Members that have applied the same entries have the same hash, regardless of how the entries were
// grouped. Computing the hash requires reading the entire state.
func (m *Machine) Hash() (sum [sha256.Size]byte, err error) {
	rows := m.engine.NewSnapshot()
	h := sha256.New()
	err = hashRows(rows, h)
	for _, id := range mvcc.Spaces() {
		if err != nil {
			break
		}
		var space *mvcc.Space
		if space, err = mvcc.OpenSpace(rows, id); err != nil {
			break
		}
		var kv uint32
		var current, compacted int64
		if kv, current, compacted, err = space.Hash(rows, 0); err == nil {
			h.Write(fmt.Appendf(nil, "%d %d %d %d\n", id, kv, current, compacted))
		}
	}
	if cerr := rows.Close(); err == nil {
		err = cerr
	}
	return [sha256.Size]byte(h.Sum(nil)), err
}

func hashRows(r storage.Reader, h hash.Hash) error {
	it, err := r.NewIter(storage.Span{Start: []byte{machineSpace}, End: []byte{machineSpace + 1}})
	if err != nil {
		return err
	}
	var buf []byte
	for ok := it.First(); ok; ok = it.Next() {
		buf = wire.AppendBytes(wire.AppendBytes(buf[:0], it.Key()), it.Value())
		h.Write(buf)
	}
	return it.Close()
}
