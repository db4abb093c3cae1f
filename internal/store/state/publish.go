package state

import (
	"encoding/binary"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
)

const kindMemberPublish requestKind = 10

// MemberPublish publishes a member's attributes when the member starts.
type MemberPublish struct {
	ID           uint64
	Name         string
	ClientURLs   []string
	FeatureLevel uint32 // highest level that the member's build supports
}

// PublishResult is the result of MemberPublish and RaiseLevel.
type PublishResult struct {
	Member Member
	Level  uint32
}

func (*MemberPublish) kind() requestKind   { return kindMemberPublish }
func (*MemberPublish) level() uint32       { return FirstLevel }
func (*MemberPublish) name() string        { return "member publish" }
func (*MemberPublish) space() mvcc.SpaceID { return 0 }

func (r *MemberPublish) size() int {
	n := 48 + len(r.Name)
	for _, u := range r.ClientURLs {
		n += len(u) + 5
	}
	return n
}

func (r *MemberPublish) encode(b []byte) ([]byte, error) {
	b = binary.BigEndian.AppendUint64(b, r.ID)
	b = binary.AppendUvarint(b, uint64(r.FeatureLevel))
	return wire.AppendTexts(wire.AppendBytes(b, r.Name), r.ClientURLs), nil
}

func (r *MemberPublish) decode(d *decoder) Request {
	r.ID, r.FeatureLevel, r.Name, r.ClientURLs = d.Fixed64(), d.Uvarint32(), d.Text(), d.Texts()
	return r
}

func (*MemberPublish) authorize(_ authorizer, who policy.Principal) (*fault.Error, error) {
	return systemOnly(&who), nil
}

func (*MemberPublish) validate() *fault.Error { return nil }
func (*MemberPublish) cost() int64            { return 0 }

func (r *MemberPublish) apply(a *application) (any, *fault.Error, error) {
	existing := a.cluster.member(r.ID)
	if existing == nil {
		return nil, ErrMemberNotFound, nil
	}
	row := *existing
	row.Name, row.ClientURLs, row.level = r.Name, r.ClientURLs, r.FeatureLevel
	a.setMember(row)
	return &PublishResult{Member: row.Member, Level: a.cluster.level}, nil, nil
}
