package consulfile

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"math"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// Names of the files in the archive.
const (
	metaName  = "meta.json"
	stateName = "state.bin"
	sumsName  = "SHA256SUMS"
)

// Errors returned by Read.
var (
	ErrFormat = fault.New(fault.Invalid, "the file is not a Consul snapshot, or it is corrupt")
	ErrLarge  = fault.New(fault.Exhausted, "the snapshot is too large")
)

func formatError(format string, args ...any) error { return ErrFormat.WithHint(format, args...) }

// Meta is the metadata of a snapshot.
type Meta struct {
	Version int
	ID      string
	Index   uint64
	Term    uint64
	Size    int64 // size of the state file in bytes
}

// Time returns the time at which the snapshot was taken, or the zero time if its ID does not have the
// form TERM-INDEX-MILLISECONDS.
func (m Meta) Time() time.Time {
	var term, index uint64
	var at int64
	if _, err := fmt.Sscanf(m.ID, "%d-%d-%d", &term, &index, &at); err != nil {
		return time.Time{}
	}
	return time.UnixMilli(at)
}

// meta extends Meta with the fields that only Consul's Raft implementation needs.
type meta struct {
	Meta
	Peers              []byte
	Configuration      struct{ Servers []struct{} }
	ConfigurationIndex uint64
}

// Source provides the contents of a snapshot for Write.
type Source struct {
	Index, Term uint64
	Time        time.Time
	// Each calls its argument for every operation, as catalog.Copy does. Write calls Each twice,
	// because the archive stores the size of the state before the state itself.
	Each func(func(*catalog.Op) error) error
	// Access provides the ACL objects. It may be nil.
	Access *access.View
}

// Write writes a Consul snapshot of s to w.
func Write(w io.Writer, s Source) error {
	size, err := s.state(io.Discard)
	if err != nil {
		return err
	}
	m := meta{Version: 1, ID: fmt.Sprintf("%d-%d-%d", s.Term, s.Index, s.Time.UnixMilli()), Index: s.Index, Term: s.Term, Size: size}
	about, err := json.Marshal(m)
	if err != nil {
		return err
	}
	zip := gzip.NewWriter(w)
	archive := tar.NewWriter(zip)
	file := func(name string, size int64, write func(io.Writer) error) (sum string, err error) {
		h := sha256.New()
		if err = archive.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: size, ModTime: s.Time}); err == nil {
			err = write(io.MultiWriter(archive, h))
		}
		return fmt.Sprintf("%x  %s\n", h.Sum(nil), name), err
	}
	plain := func(data []byte) func(io.Writer) error {
		return func(w io.Writer) error { _, err := w.Write(data); return err }
	}
	sums, err := file(metaName, int64(len(about)), plain(about))
	if err != nil {
		return err
	}
	sum, err := file(stateName, size, func(w io.Writer) error { _, err := s.state(w); return err })
	if err != nil {
		return err
	}
	sums += sum
	if _, err := file(sumsName, int64(len(sums)), plain([]byte(sums))); err != nil {
		return err
	}
	return errors.Join(archive.Close(), zip.Close())
}

// state writes the records and returns their total size.
func (s Source) state(w io.Writer) (size int64, err error) {
	b := appendUint(appendRaw(appendMap(nil, 1), "LastIndex"), s.Index)
	var r records
	flush := func(least int) error {
		if len(b) < least {
			return nil
		}
		n, err := w.Write(b)
		size, b = size+int64(n), b[:0]
		return err
	}
	err = s.Each(func(op *catalog.Op) error {
		b = r.append(b, op)
		return flush(64 << 10)
	})
	if err != nil {
		return size, err
	}
	for _, o := range aclObjects(s.Access, s.Time) {
		b = appendACL(b, s.Access, o)
		if err := flush(64 << 10); err != nil {
			return size, err
		}
	}
	if s.Access != nil && s.Access.BootstrapIndex() != 0 {
		b = appendValue(append(b, tableIndexes), structure{"Key": bootstrapKey, "Value": s.Access.BootstrapIndex()})
	}
	err = flush(0)
	return size, err
}

// Snapshot is a decoded Consul snapshot, as returned by Read.
type Snapshot struct {
	Meta Meta
	Ops  []catalog.Op    // in the form that Replace in package catalog expects
	ACLs []access.Object // as stored in the file; see ACLChange
	// Skipped counts the records that were skipped because Holdfast does not support them, by
	// description.
	Skipped map[string]int
}

// Size limits for the metadata and checksum files, and for the state file including skipped
// records.
const (
	maxSmall = 1 << 20
	maxState = 64 << 30
)

// backupMagic is the prefix of a file written by `holdfast backup create`.
const backupMagic = "age-encryption.org/"

// Read reads and verifies a whole snapshot. limit is the approximate maximum size of Ops and ACLs
// in bytes.
func Read(from io.Reader, limit int64) (*Snapshot, error) {
	buffered := bufio.NewReader(from)
	if head, _ := buffered.Peek(len(backupMagic)); string(head) == backupMagic {
		return nil, formatError("the file was written by `holdfast backup create`; use `holdfast restore` to create a new cluster from it")
	}
	zip, err := gzip.NewReader(buffered)
	if err != nil {
		return nil, formatError("gzip: %v", err)
	}
	zip.Multistream(false)
	archive := tar.NewReader(zip)
	c := &collector{skipped: map[string]int{}, left: limit}
	out := &Snapshot{}
	sums, sumsFile := map[string]hash.Hash{}, []byte(nil)
	for {
		h, err := archive.Next()
		if err == io.EOF {
			break
		}
		if err != nil {
			return nil, formatError("tar: %v", err)
		}
		sum := sha256.New()
		body := io.TeeReader(archive, sum)
		if sums[h.Name] != nil || h.Name == sumsName && sumsFile != nil {
			return nil, formatError("the archive contains %s twice", h.Name)
		}
		switch h.Name {
		case metaName:
			var data []byte
			if data, err = readSmallFile(body); err == nil {
				err = json.Unmarshal(data, &out.Meta)
			}
		case stateName:
			err = c.read(io.LimitReader(body, maxState))
		case sumsName:
			if sumsFile, err = readSmallFile(body); err != nil {
				return nil, formatError("%s: %v", h.Name, err)
			}
			continue
		default:
			return nil, formatError("the archive contains the unexpected file %q", h.Name)
		}
		if errors.Is(err, ErrLarge) {
			return nil, ErrLarge
		}
		if err != nil {
			return nil, formatError("%s: %v", h.Name, err)
		}
		sums[h.Name] = sum
	}
	// Read the rest of the stream to verify the gzip checksum.
	if _, err := io.Copy(io.Discard, io.LimitReader(zip, maxSmall)); err != nil {
		return nil, formatError("gzip: %v", err)
	}
	if err := checkSums(sums, sumsFile); err != nil {
		return nil, err
	}
	out.Ops, out.ACLs, out.Skipped = c.ops, c.acls, c.skipped
	return out, nil
}

func readSmallFile(r io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, maxSmall+1))
	if err == nil && len(data) > maxSmall {
		err = errors.New("the file is too large")
	}
	return data, err
}

// checkSums verifies the checksums of the files against SHA256SUMS.
func checkSums(sums map[string]hash.Hash, sumsFile []byte) error {
	want := map[string]string{}
	for line := range strings.Lines(string(sumsFile)) {
		if sum, name, ok := strings.Cut(strings.TrimSpace(line), "  "); ok {
			want[name] = sum
		}
	}
	for _, name := range []string{metaName, stateName} {
		switch {
		case sums[name] == nil:
			return formatError("the archive does not contain %s", name)
		case want[name] != fmt.Sprintf("%x", sums[name].Sum(nil)):
			return formatError("checksum mismatch for %s", name)
		}
	}
	return nil
}

// read decodes the state file.
func (c *collector) read(from io.Reader) error {
	r := newReader(from)
	head, err := r.value()
	if _, ok := head.(map[string]any); err != nil || !ok {
		return errors.Join(errors.New("missing header"), err)
	}

	for {
		table, err := r.ReadByte()
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = c.readRecord(r, table)
		}
		if err == io.EOF {
			return io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
	}
}

// readRecord converts the next record, or skips it if its table is not supported.
func (c *collector) readRecord(r *reader, table byte) error {
	if table != tableRegister && table != tableKV && table != tableSessions && !isACLTable(table) {
		if name := unsupportedTables[table]; name != "" {
			c.skip(name)
		}
		return r.copyValue(io.Discard, math.MaxInt64)
	}

	v, err := r.value()
	if err != nil {
		return err
	}

	bad := false
	of, ok := v.(map[string]any)
	if err := c.record(table, fields{of, &bad}); err != nil {
		return err
	}
	if bad || !ok {
		return fmt.Errorf("malformed record in table %d", table)
	}
	return nil
}
