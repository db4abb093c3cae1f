package core

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Hashes holds the checksums of a member's entire state. Members that have applied the same entries
// have the same checksums.
type Hashes struct {
	Header  Header
	Applied uint64            // log index of All; 0 if entries were applied while hashing, so All is not comparable
	All     [sha256.Size]byte // covers the state machine's metadata (users, roles, members, alarms …) and all readable data
	Spaces  []HashResult      // in the order of mvcc.Spaces
}

// Checksums is the part of Core that hashes the stored data and compares it between members;
// callers reach it as Core.Checksums.
type Checksums struct {
	*base
	interval  time.Duration // interval between the leader's comparisons; 0 disables them
	compareAt time.Time     // next comparison; used only by compareIfDue
}

// Hashes returns the checksum of every space. The at parameter specifies the revision of each space
// and defaults to the latest revision. Hashes reads all data twice and does not contact other
// members.
func (s *Checksums) Hashes(ctx context.Context, who policy.Principal, at map[mvcc.SpaceID]int64) (Hashes, error) {
	var h Hashes
	if err := s.checkRunning(ctx); err != nil {
		return h, err
	}
	if err := s.control(who, policy.HashAll, ""); err != nil {
		return h, err
	}
	for space := range at {
		if spaceUnknown(space) {
			return h, state.ErrUnknownSpace
		}
	}
	for _, space := range mvcc.Spaces() {
		one, err := s.hashSpace(space, at[space])
		if err != nil {
			return h, err
		}
		h.Spaces = append(h.Spaces, one)
		if space == mvcc.SpaceEtcd {
			h.Header = one.Header
		}
	}
	g := s.acquire()
	defer g.release()
	applied := g.machine.Applied()
	sum, err := g.machine.Hash()
	if err != nil {
		return h, err
	}
	h.All = sum
	if applied == g.machine.Applied() {
		h.Applied = applied
	}
	return h, nil
}

// HashKV returns a hash of all readable data in a space up to revision rev. A rev of 0 means the
// latest revision.
func (s *Checksums) HashKV(ctx context.Context, who policy.Principal, space mvcc.SpaceID, rev int64) (HashResult, error) {
	if err := s.checkRunning(ctx); err != nil {
		return HashResult{}, err
	}
	if err := s.control(who, policy.HashSpace, ""); err != nil {
		return HashResult{}, err
	}
	if spaceUnknown(space) {
		return HashResult{}, state.ErrUnknownSpace
	}
	return s.hashSpace(space, rev)
}

func (s *Checksums) hashSpace(space mvcc.SpaceID, rev int64) (HashResult, error) {
	g := s.acquire()
	defer g.release()
	hash, current, compacted, err := g.machine.Space(space).Hash(g.machine.Engine(), rev)
	if err != nil {
		return HashResult{}, err
	}
	if rev <= 0 {
		rev = current
	}
	head := Header{Cluster: g.machine.ClusterID(), Member: s.member, Term: s.lastStatus.Load().Term, Revision: current}
	return HashResult{Header: head, Hash: hash, HashRevision: rev, CompactRevision: compacted}, nil
}

// Hash returns a hash of the entire state.
func (s *Checksums) Hash(ctx context.Context, who policy.Principal) (HashResult, error) {
	if err := s.checkRunning(ctx); err != nil {
		return HashResult{}, err
	}
	if err := s.control(who, policy.HashAll, ""); err != nil {
		return HashResult{}, err
	}
	g := s.acquire()
	defer g.release()
	sum, err := g.machine.Hash()
	if err != nil {
		return HashResult{}, err
	}
	head := Header{Cluster: g.machine.ClusterID(), Member: s.member, Term: s.lastStatus.Load().Term, Revision: g.machine.Space(mvcc.SpaceEtcd).Revision()}
	return HashResult{Header: head, Hash: binary.BigEndian.Uint32(sum[:]), HashRevision: head.Revision}, nil
}

// CompareHashes requests the hash of SpaceEtcd at this member's revision from every other member,
// and raises the CORRUPT alarm for the members that outliers returns. It skips members that are
// lagging, unreachable or at a different compact revision.
func (s *Checksums) CompareHashes(ctx context.Context) error {
	own, err := s.hashSpace(mvcc.SpaceEtcd, 0)
	if err != nil {
		return err
	}
	ask := binary.BigEndian.AppendUint64([]byte{byte(mvcc.SpaceEtcd)}, uint64(own.HashRevision))
	members, hashes := s.memberList(), map[uint64]uint32{s.member: own.Hash}
	for _, m := range members {
		if m.ID == s.member {
			continue
		}
		answer, err := s.peers.Call(ctx, m.ID, methodHash, ask)
		if err != nil || len(answer) != 12 {
			s.log.Info("failed to compare hashes with a member", "member", fmt.Sprintf("%x", m.ID), "error", err)
			continue
		}
		if int64(binary.BigEndian.Uint64(answer[4:])) == own.CompactRevision {
			hashes[m.ID] = binary.BigEndian.Uint32(answer)
		}
	}
	for _, id := range outliers(hashes, own.Hash, len(members)) {
		s.log.Error("found a hash mismatch with a member", "member", fmt.Sprintf("%x", id), "revision", own.HashRevision)
		alarm := &state.AlarmChange{Member: id, Kind: state.AlarmCorrupt, Raise: true}
		if _, err := s.propose(ctx, s.system, alarm); err != nil {
			return err
		}
	}
	return nil
}

// outliers returns the members whose hash differs from the hash of a majority of all members. If
// there is no such majority, the leader's hash is the reference.
func outliers(hashes map[uint64]uint32, leader uint32, members int) []uint64 {
	reference, count := leader, map[uint32]int{}
	for _, hash := range hashes {
		if count[hash]++; count[hash] > members/2 {
			reference = hash
		}
	}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(hashes)), func(id uint64) bool { return hashes[id] == reference })
}

// serveHash handles methodHash. It returns the hash and the compact revision.
func (s *Checksums) serveHash(_ context.Context, from policy.Principal, payload []byte) ([]byte, error) {
	if err := fromPeer(from); err != nil {
		return nil, err
	}
	if len(payload) != 9 || spaceUnknown(mvcc.SpaceID(payload[0])) {
		return nil, errMalformedCall
	}
	res, err := s.hashSpace(mvcc.SpaceID(payload[0]), int64(binary.BigEndian.Uint64(payload[1:])))
	if err != nil {
		return nil, err
	}
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(nil, res.Hash), uint64(res.CompactRevision)), nil
}

// compareIfDue compares hashes if this member is the leader and the interval has elapsed since the
// last comparison.
func (s *Checksums) compareIfDue(ctx context.Context) error {
	if s.interval <= 0 {
		return nil
	}
	now := s.clock()
	if s.compareAt.IsZero() {
		s.compareAt = now.Add(s.interval)
	}
	if now.Before(s.compareAt) || !s.replog.Status().Self {
		return nil
	}
	s.compareAt = now.Add(s.interval)
	return s.CompareHashes(ctx)
}
