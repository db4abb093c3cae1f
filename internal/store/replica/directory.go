package replica

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/seal"
)

// directoryName is the file that holds the ids of data directories. Its name begins like the marker's because an operator may go
// back to a former build, which refuses a directory with other names that it does not know.
const directoryName = markerName + ".ids"

// directories are the ids of data directories: this member's own, and the first one that it has seen of each peer. If the disk of
// a member is emptied, its new directory gets a new id, even if name, address and certificate stay the same.
type directories struct {
	mu sync.Mutex // held while the file is written
	known
}

// known is the content of the file directoryName.
type known struct {
	own  uint64
	peer map[uint64]uint64 // by member
	// acked is the newest entry that this member has acknowledged but lacks, as a peer said: its directory is an older copy. It is zero
	// if no peer has said so.
	acked position
}

func (k known) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{1}, k.own)
	b = binary.AppendUvarint(b, uint64(len(k.peer)))
	for _, id := range slices.Sorted(maps.Keys(k.peer)) {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, id), k.peer[id])
	}
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, k.acked.index), k.acked.term)
}

func decodeKnown(b []byte) (k known, err error) {
	r := reader{wire.Reader{B: b}}
	if version := r.Byte(); version != 1 {
		return k, fmt.Errorf("%s is of version %d, which this build does not know", directoryName, version)
	}
	k.own, k.peer = r.Fixed64(), map[uint64]uint64{}
	for n := r.Uvarint(); n > 0 && !r.Bad; n-- {
		id := r.Fixed64()
		k.peer[id] = r.Fixed64()
	}
	k.acked = position{index: r.Fixed64(), term: r.Fixed64()}
	if err := r.end(directoryName); err != nil {
		return known{}, err
	}
	if k.own == 0 {
		return known{}, fmt.Errorf("%s: %w", directoryName, errMalformed)
	}
	return k, nil
}

// readDirectories reads the ids, if the file exists.
func (s *Store) readDirectories() error {
	data, err := seal.ReadFile(s.fs, s.ring, s.path(directoryName))
	if isNotExist(err) {
		return nil
	}
	if err == nil {
		s.ids.known, err = decodeKnown(data)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", directoryName, err)
	}
	return nil
}

// createDirectoryID gives the directory its id when its member first runs with a build that knows of ids. The id is durable before
// any peer gets it, so a crash in between does no harm.
func (s *Store) createDirectoryID(draw func() uint64) error {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	if s.ids.own != 0 {
		return nil
	}
	k := s.ids.known
	k.own = max(draw(), 1)
	return s.writeKnownLocked(k)
}

func (s *Store) writeKnownLocked(k known) error {
	if err := seal.WriteFile(s.fs, s.ring, s.path(directoryName), k.encode()); err != nil {
		return fmt.Errorf("write %s: %w", directoryName, err)
	}
	s.ids.known = k
	return nil
}

// acknowledged returns the entry that this member has acknowledged but lacks, as peers said; zero if none has said so.
func (s *Store) acknowledged() position {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	return s.ids.acked
}

// acknowledge stores that entry, so that the member still knows of it when it starts again while those peers are away. Zero removes
// it.
func (s *Store) acknowledge(acked position) error {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	if s.ids.acked == acked || acked != (position{}) && acked.before(s.ids.acked) {
		return nil
	}
	k := s.ids.known
	k.acked = acked
	return s.writeKnownLocked(k)
}

// directory returns the id of this member's data directory; 0 before createDirectoryID.
func (s *Store) directory() uint64 {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	return s.ids.own
}

// peerDirectory returns the first directory id that this member has seen of a peer; 0 if it has seen none.
func (s *Store) peerDirectory(member uint64) uint64 {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	return s.ids.peer[member]
}

// keepPeerDirectory stores the id of a peer's directory unless one is stored, and returns the stored one, which is durable. The id 0
// removes the stored one. The ids of members for which gone returns true are removed too.
func (s *Store) keepPeerDirectory(member, directory uint64, gone func(member uint64) bool) (uint64, error) {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	if first := s.ids.peer[member]; first != 0 && directory != 0 || first == directory {
		return first, nil
	}
	peer := maps.Clone(s.ids.peer)
	if peer == nil {
		peer = map[uint64]uint64{}
	}
	maps.DeleteFunc(peer, func(id, _ uint64) bool { return gone(id) })
	delete(peer, member)
	if directory != 0 {
		peer[member] = directory
	}
	k := s.ids.known
	k.peer = peer
	return directory, s.writeKnownLocked(k)
}

// forgetDirectories removes the ids. It is called when a new member is created in the directory.
func (s *Store) forgetDirectories() error {
	if err := s.fs.Remove(s.path(directoryName)); err != nil && !isNotExist(err) {
		return err
	}
	return nil
}
