package joining

import (
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// force appends the membership changes to the log, together with the jump of the revisions. The member
// replays its committed entries before it serves clients, and so does every later start.
func (s *ForcedStart) force(changes []replica.Change) error {
	if s.Config.Bootstrap.Salvage {
		return s.Disk.Store.Force(changes)
	}

	var level uint32
	err := s.Core.Examine(func(m *state.Machine) error {
		level = m.FeatureLevel()
		return nil
	})
	if err != nil {
		return err
	}

	// No other member is left that an upgrade could wait for. Finishing it ends the option of a
	// downgrade, which is a smaller loss than watches that skip events. Each request has its own entry,
	// so that a standby of an earlier release reports the feature level instead of an unknown command.
	var requests []state.Request
	if level < state.AdvanceLevel {
		publish := &state.MemberPublish{ID: s.MemberID(), Name: s.Config.Name, ClientURLs: s.Config.Advertise.Client.Strings(), FeatureLevel: state.MaxLevel}
		requests = append(requests, publish, &state.RaiseLevel{Level: state.AdvanceLevel})
	}
	requests = append(requests, &state.AdvanceRevisions{Time: s.Env.Now().UnixMicro()})

	batches, err := s.encodeEach(requests)
	if err != nil {
		return err
	}
	if err := s.Disk.Store.Force(changes, batches...); err != nil {
		return err
	}

	s.Env.Log.Info("the forced recovery moves the revisions ahead and compacts the history, so that clients read their keys again")
	if level < state.AdvanceLevel {
		s.Env.Log.Warn("the forced recovery finishes the upgrade", "feature-level", state.AdvanceLevel,
			"hint", "install this release on the standbys, and on each host before it joins")
	}
	return nil
}

// forceImported makes the revisions jump if a member that this start has created has data. Such a member
// was imported from etcd's files, and is already alone.
func (s *ForcedStart) forceImported() error {
	var revision int64
	err := s.Core.Examine(func(m *state.Machine) error {
		revision = m.Space(mvcc.SpaceEtcd).Revision()
		return nil
	})
	if err != nil || revision <= 1 {
		return err
	}
	return s.force(nil)
}

// encodeEach returns one batch for each request, as a leader would append it.
func (s *ForcedStart) encodeEach(requests []state.Request) ([][]byte, error) {
	boot, err := bootstrap.RandomID(s.Env.Rand)
	if err != nil {
		return nil, err
	}

	var batches [][]byte
	for i, r := range requests {
		proposal := state.Proposal{Member: s.MemberID(), Boot: boot, Seq: uint64(i) + 1}
		data, err := state.EncodeBatch(proposal, []state.Call{{Who: member.Self, Request: r}})
		if err != nil {
			return nil, err
		}
		state.StampBatch(data, s.Env.Now().UnixMilli())
		batches = append(batches, data)
	}
	return batches, nil
}
