package core

import (
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// readListing reads the page of a KV listing that who may see. It chooses the revision before it loads
// the permissions, so the answer is never newer than the permissions.
func readListing(m *state.Machine, who policy.Principal, work *turns.Work, r *LookupRequest) (s datedAnswer, err error) {
	kv, snapshot := m.Space(mvcc.SpaceConsulKV), m.Engine().NewSnapshot()
	defer func() {
		if cerr := snapshot.Close(); err == nil {
			err = cerr
		}
	}()
	at, err := kv.Read(snapshot, mvcc.Query{CountOnly: true, NoCount: true})
	if err != nil {
		return s, err
	}
	if err := r.authorize(m, who); err != nil {
		return s, err
	}
	caller := Caller{Who: who, View: m.PolicyView()}
	all := caller.seesAll(r.Query)
	s.Answer, err = catalog.LookPage(storage.Metered(snapshot, work), kv, at.Revision, r.Query, func(key string) bool { return all || caller.MayRead(policy.Key, key) })
	if !all {
		// This depends only on the rules. If it depended on the keys that the page skipped, a
		// caller could find their names by varying the start of the page.
		s.hidden, s.filtered = policy.Key, caller.LearnsOfFiltering()
		s.restricted = restriction{applies: true, view: caller.View}
	}
	s.compacted = uint64(max(kv.CompactRevision(), 0))
	return s, err
}
