package authority

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// AdmitListed is like Admit for a host that has proved the join secret with the given ID. The
// caller must have checked the name, the peer URLs and the hosts of r against the member list of its
// configuration, and that the listed address holds the request's key. The caller also passes a
// refusal to AuditPublicRefusal.
//
// Requests with the same key add one member, even if they are sent to several members at once.
func (j *Joining) AdmitListed(ctx context.Context, secretID string, r pkitypes.JoinRequest) (*pkitypes.JoinResponse, error) {
	credential := fmt.Sprintf("join secret %s for %.255q", secretID, r.Name)
	NoteCredential(ctx, credential, true)
	peer, serve, err := parseJoin(r)
	if err != nil {
		return nil, err
	}
	if err := j.RegisterSecret(ctx, secretID); err != nil {
		return nil, err
	}
	if _, _, err := j.checkListed(ctx, secretID, r); err != nil {
		return nil, err
	}
	if err := j.checkSite(ctx, r); err != nil {
		return nil, err
	}
	key := sha256.Sum256(peer.RawSubjectPublicKeyInfo)
	member, members, err := j.place(ctx, r, key[:])
	if err != nil && fault.From(err).Kind == fault.Conflict { // a concurrent request may have added it
		member, members, err = j.place(ctx, r, key[:])
	}
	if err != nil {
		return nil, err
	}
	if err := j.o.Core.RecordControl(policy.Principal{}, actionSecretUse, fmt.Sprintf("%s as member %s with the key %x", credential, memberName(member.ID), key)); err != nil {
		return nil, err
	}
	if err := j.bind(ctx, secretID, r, member.ID, key[:]); err != nil {
		return nil, err
	}
	j.o.Log.Info("admitted a member with the join secret", "id", secretID, "name", r.Name, "member", memberName(member.ID), "peer-urls", r.PeerURLs)
	return j.answerJoin(ctx, r, member, members, peer, serve)
}

// checkListed rejects a revoked secret and a member that an admin removed. It returns the secret's
// row and its revision.
func (j *Joining) checkListed(ctx context.Context, secretID string, r pkitypes.JoinRequest) (joinSecretRecord, int64, error) {
	record, revision, err := j.loadSecret(ctx, secretID, false)
	if err != nil {
		return record, 0, err
	}
	if !record.Revoked.IsZero() {
		return record, 0, pkitypes.ErrSecretRevoked.WithHint("copy the current join secret to every host; to create one, run: holdfast rotate join-secret --out FILE")
	}
	if err := j.reviewRemovals(ctx); err != nil {
		return record, 0, err
	}
	removed, err := j.DeniedMembers(ctx) // as recent as the secret's row
	for _, k := range removed {
		if occupies(k.Name, k.PeerURLs, r) {
			return record, 0, pkitypes.ErrMemberDenied.WithHint("to let it join again, run: holdfast member readmit %s", shell.Quote(k.Name))
		}
	}
	return record, revision, err
}

// place returns the member that the holder of key may start as, and adds it if necessary.
func (j *Joining) place(ctx context.Context, r pkitypes.JoinRequest, key []byte) (state.Member, []state.Member, error) {
	membership := j.o.Core.Membership
	members, err := membership.Members(ctx, j.o.System, true)
	if err != nil {
		return state.Member{}, nil, err
	}
	var unstarted state.Member
	var resumes bool
	if i := slices.IndexFunc(members, func(m state.Member) bool { return m.Name == "" && sameURLs(m.PeerURLs, r.PeerURLs) }); i >= 0 {
		pin, err := j.row(ctx, pinKey(members[i].ID))
		if err != nil {
			return state.Member{}, nil, err
		}
		unstarted, resumes = members[i], pin == nil || bytes.Equal(pin, key)
	}
	silent := j.unreachableMembers()
	for _, m := range members {
		if occupies(m.Name, m.PeerURLs, r) && !slices.Contains(silent, memberName(m.ID)) && !(resumes && m.ID == unstarted.ID) {
			return state.Member{}, nil, placeTaken(m)
		}
		// An admin's removal through an earlier release would leave the replacement in the cluster.
		if old, mixed := membership.VoterBelow(deniedMemberLevel, m.ID); mixed && m.Name == r.Name {
			return state.Member{}, nil, state.ErrFeatureLevel.WithHint("upgrade %s, or run `holdfast member remove %x` and then `holdfast member readmit %s`", old.Name, m.ID, shell.Quote(r.Name))
		}
	}
	if resumes {
		members, err = j.relink(ctx, r.Name, unstarted.ID, members)
		return unstarted, members, err
	}
	if unstarted.ID != 0 { // it may have acknowledged entries before it lost its disk, so its ID is not reused
		if _, err := membership.MemberRemove(ctx, j.o.System, unstarted.ID); err != nil {
			return state.Member{}, nil, err
		}
	}
	added, members, replaces, err := membership.ReplaceMember(ctx, j.o.System, r.Name, r.PeerURLs)
	if f := fault.From(err); f != nil && strings.Contains(f.Hint, "member remove") {
		err = f.WithHint("%s. After a removal, also run `holdfast member readmit %s`", f.Hint, shell.Quote(r.Name))
	}
	if err != nil || replaces {
		return added, members, err
	}
	if i := slices.IndexFunc(members, func(m state.Member) bool { return m.Name == r.Name }); i >= 0 {
		return state.Member{}, nil, placeTaken(members[i]) // it has connected again in the meantime
	}
	return membership.MemberAdd(ctx, j.o.System, r.PeerURLs, true)
}

// occupies reports whether r asks for the given name or for one of the given peer URLs.
func occupies(name string, peerURLs []string, r pkitypes.JoinRequest) bool {
	return name == r.Name || slices.ContainsFunc(peerURLs, func(u string) bool { return slices.Contains(r.PeerURLs, u) })
}

func placeTaken(m state.Member) error {
	return pkitypes.ErrPlaceTaken.WithHint("member %x is replaced only after it has become unreachable", m.ID)
}

// relink makes learner the successor of the lost member with the given name. Concurrent requests
// each mark the lost member with a successor, and the last mark may name one that was not added.
func (j *Joining) relink(ctx context.Context, name string, learner uint64, members []state.Member) ([]state.Member, error) {
	for _, m := range members {
		if successor, marked := state.Successor(m.PeerURLs); marked && m.Name == name && successor != learner {
			return j.o.Core.Membership.MemberUpdate(ctx, j.o.System, m.ID, []string{state.SuccessorURL(learner)})
		}
	}
	return members, nil
}

// bind pins key for member and records the use of the secret. It fails if the member has another
// key, or if an admin has revoked the secret or removed the name while the member was being added.
func (j *Joining) bind(ctx context.Context, secretID string, r pkitypes.JoinRequest, member uint64, key []byte) error {
	for {
		pin, err := j.space.Get(ctx, pinKey(member), false)
		if err != nil {
			return err
		}
		if pin != nil && !bytes.Equal(pin.Value, key) {
			return pkitypes.ErrConcurrentChange
		}
		record, revision, err := j.checkListed(ctx, secretID, r)
		if err != nil {
			if pin == nil && fault.From(err).Kind == fault.Denied { // the learner would never start
				_, undo := j.o.Core.Membership.MemberRemove(ctx, j.o.System, member)
				err = errors.Join(err, undo)
			}
			return err
		}
		record.Used = j.now()
		row, err := putJSON(joinSecretKey(secretID), record)
		if err != nil {
			return err
		}
		unchanged := []state.Compare{caspace.Unchanged(row.Key, revision), caspace.Unchanged(pinKey(member), caspace.Revision(pin)), caspace.Absent(deniedMemberKey(r.Name))}
		if done, err := j.commit(ctx, j.o.System, unchanged, row, caspace.Put(pinKey(member), key)); err != nil || done {
			return err
		}
	}
}
