package state

import (
	"encoding/binary"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const kindMemberProgress requestKind = 14

// Progress records how much of the log a member is known to have persisted.
type Progress struct {
	Member    uint64
	Directory uint64 // random ID assigned to the member's data directory at creation
	Index     uint64 // last entry that the member is known to have persisted; never decreases
	Term      uint64 // term of that entry; never decreases
}

// MemberProgress records the members' replication progress as observed by the leader. The record is
// used to detect a member that restarts with an empty or outdated data directory.
type MemberProgress struct {
	Members []Progress
}

// ProgressLevel is the first feature level at which MemberProgress is accepted.
const ProgressLevel uint32 = 3

func (*MemberProgress) kind() requestKind   { return kindMemberProgress }
func (*MemberProgress) level() uint32       { return ProgressLevel }
func (*MemberProgress) name() string        { return "member progress" }
func (*MemberProgress) space() mvcc.SpaceID { return 0 }

func (r *MemberProgress) size() int { return 16 + 40*len(r.Members) }

func (r *MemberProgress) encode(b []byte) ([]byte, error) {
	b = binary.AppendUvarint(b, uint64(len(r.Members)))
	for _, p := range r.Members {
		b = p.append(binary.BigEndian.AppendUint64(b, p.Member))
	}
	return b, nil
}

func (r *MemberProgress) decode(d *decoder) Request {
	if n := d.Count(18); n > 0 {
		r.Members = make([]Progress, n)
	}
	for i := range r.Members {
		id := d.Fixed64()
		r.Members[i] = d.progress()
		r.Members[i].Member = id
	}
	return r
}

func (*MemberProgress) authorize(_ authorizer, who policy.Principal) (*fault.Error, error) {
	return systemOnly(&who), nil
}

func (*MemberProgress) validate() *fault.Error { return nil }
func (*MemberProgress) cost() int64            { return 0 }

// apply records progress that has advanced. A member's first data directory is permanent: a member
// with a different directory needs a new ID.
func (r *MemberProgress) apply(a *application) (any, *fault.Error, error) {
	for _, p := range r.Members {
		row := a.cluster.member(p.Member)
		if row == nil || p.Directory == 0 || row.progress.Directory != 0 && (row.progress.Directory != p.Directory || row.progress.Index >= p.Index) {
			continue
		}
		i, _ := a.clusterEdit().find(p.Member)
		a.cluster.members[i].progress = p
		a.batch.Set(progressKey(p.Member), p.append([]byte{rowVersion}))
	}
	return nil, nil, nil
}

func (p Progress) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint64(b, p.Directory)
	return binary.AppendUvarint(binary.AppendUvarint(b, p.Index), p.Term)
}

func (d *decoder) progress() Progress {
	return Progress{Directory: d.Fixed64(), Index: d.Uvarint(), Term: d.Uvarint()}
}

func progressKey(member uint64) []byte { return idKey(tableProgress, member) }

func decodeProgress(rest, value []byte) (Progress, error) {
	k := decoder{B: rest}
	id := k.Fixed64()
	if err := k.rowErr(tableProgress); err != nil {
		return Progress{}, err
	}
	d := rowDecoder(value)
	p := d.progress()
	p.Member = id
	return p, d.rowErr(tableProgress)
}

func (v *clusterView) loadProgress(r storage.Reader) error {
	return readRows(r, tableProgress, func(rest, value []byte) error {
		p, err := decodeProgress(rest, value)
		if err != nil {
			return err
		}
		if row := v.member(p.Member); row != nil {
			row.progress = p
		}
		return nil
	})
}

// Progress returns the recorded progress of a member, or the zero value if there is none.
func (m *Machine) Progress(member uint64) Progress {
	if row := m.cluster.Load().member(member); row != nil {
		return row.progress
	}
	return Progress{}
}
