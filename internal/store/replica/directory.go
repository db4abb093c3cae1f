package replica

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/seal"
)

// directories tracks data directory IDs: this member's own ID and the first ID seen for each peer.
// If a member's disk is wiped, its new data directory gets a new ID even if the member's name,
// address and certificate are unchanged.
type directories struct {
	mu sync.Mutex // held while writing the file
	directoryFile
}

// directoryFile is the content of the layout.IDs file.
type directoryFile struct {
	own  uint64
	peer map[uint64]uint64 // directory ID by member ID
	// acked is the latest entry that this member has acknowledged but that is missing from the log
	// because the data directory is an older copy. The value is reported by a peer, and is zero if
	// no peer has reported a missing entry.
	acked position
}

func (k directoryFile) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{1}, k.own)
	b = binary.AppendUvarint(b, uint64(len(k.peer)))
	for _, id := range slices.Sorted(maps.Keys(k.peer)) {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, id), k.peer[id])
	}
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, k.acked.index), k.acked.term)
}

func decodeDirectoryFile(b []byte) (k directoryFile, err error) {
	r := reader{wire.Reader{B: b}}
	if version := r.Byte(); version != 1 {
		return k, fmt.Errorf("%s has format version %d, which this release does not support", layout.IDs, version)
	}
	k.own, k.peer = r.Fixed64(), map[uint64]uint64{}
	for n := r.Uvarint(); n > 0 && !r.Bad; n-- {
		id := r.Fixed64()
		k.peer[id] = r.Fixed64()
	}
	k.acked = position{index: r.Fixed64(), term: r.Fixed64()}
	if err := r.end(layout.IDs); err != nil {
		return directoryFile{}, err
	}
	if k.own == 0 {
		return directoryFile{}, fmt.Errorf("%s: %w", layout.IDs, errMalformed)
	}
	return k, nil
}

// readDirectories loads the directory IDs if the file exists.
func (s *Store) readDirectories() error {
	data, err := seal.ReadFile(s.fs, s.ring, s.path(layout.IDs))
	if isNotExist(err) {
		return nil
	}
	if err == nil {
		s.ids.directoryFile, err = decodeDirectoryFile(data)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", layout.IDs, err)
	}
	return nil
}

// createDirectoryID assigns an ID to the data directory the first time the member runs a release
// that supports directory IDs. The ID is persisted before it is sent to any peer, so a crash in
// between is harmless.
func (s *Store) createDirectoryID(draw func() uint64) error {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	if s.ids.own != 0 {
		return nil
	}
	k := s.ids.directoryFile
	k.own = max(draw(), 1)
	return s.writeDirectoryFileLocked(k)
}

func (s *Store) writeDirectoryFileLocked(k directoryFile) error {
	if err := seal.WriteFile(s.fs, s.ring, s.path(layout.IDs), k.encode()); err != nil {
		return fmt.Errorf("write %s: %w", layout.IDs, err)
	}
	s.ids.directoryFile = k
	return nil
}

// acknowledged returns the missing entry that, according to peers, this member has acknowledged. It
// returns zero if no peer has reported one.
func (s *Store) acknowledged() position {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	return s.ids.acked
}

// acknowledge persists the position of a missing acknowledged entry, so that the member remembers
// it after a restart even if the reporting peers are down. A zero position clears it.
func (s *Store) acknowledge(acked position) error {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	if s.ids.acked == acked || acked != (position{}) && acked.before(s.ids.acked) {
		return nil
	}
	k := s.ids.directoryFile
	k.acked = acked
	return s.writeDirectoryFileLocked(k)
}

// directory returns the ID of this member's data directory, or 0 if createDirectoryID has not
// assigned one yet.
func (s *Store) directory() uint64 {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	return s.ids.own
}

// peerDirectory returns the first directory ID seen for a peer, or 0 if none has been seen.
func (s *Store) peerDirectory(member uint64) uint64 {
	s.ids.mu.Lock()
	defer s.ids.mu.Unlock()
	return s.ids.peer[member]
}

// pinPeerDirectory persists a peer's directory ID unless one is already stored, and returns the
// stored ID. Passing 0 deletes the stored ID. It also deletes the IDs of members for which gone
// returns true.
func (s *Store) pinPeerDirectory(member, directory uint64, gone func(member uint64) bool) (uint64, error) {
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
	k := s.ids.directoryFile
	k.peer = peer
	return directory, s.writeDirectoryFileLocked(k)
}

// removeDirectoryFile deletes the stored directory IDs. It is called when a new member is created
// in the directory.
func (s *Store) removeDirectoryFile() error {
	if err := s.fs.Remove(s.path(layout.IDs)); err != nil && !isNotExist(err) {
		return err
	}
	return nil
}
