package health

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// assessment is a status under construction, with the facts from which its problems are derived.
type assessment struct {
	*admintypes.Status
	own        core.Status
	members    []state.Member
	reports    map[string]*memberReport // of the reachable members, by ID
	invalid    map[string]bool          // whether a member's report could not be decoded, by ID
	remedies   remedies
	now        time.Time
	leaderless time.Duration // how long this member has had no leader
	largest    int64         // maximum quota that one request can use
	stalled    bool          // the quorum depends on voters that are behind
	warned     bool          // a problem says that no further failure is tolerated
}

// failed reports whether err prevented a check, and records that as a problem.
func (a *assessment) failed(p problem.Problem, action string, err error) bool {
	if err != nil {
		a.Report(p, fmt.Sprintf("cannot %s: %v", action, err), checkLog)
	}
	return err != nil
}

const checkLog = "check this member's log"

// Status returns the member's status. The method requires the same permission as etcd's Status RPC.
func (m *Monitor) Status(ctx context.Context, who policy.Principal) (*admintypes.Status, error) {
	cs, err := m.Core.Status(ctx, who)
	if err != nil {
		return nil, err
	}
	m.askAll(ctx)
	s, err := m.assess(ctx, cs)
	if err == nil {
		m.nameCallers(s, who)
	}
	return s, err
}

// assess builds the member's status from the reports that it already has.
func (m *Monitor) assess(ctx context.Context, cs core.Status) (*admintypes.Status, error) {
	members, err := m.Members(ctx)
	if err != nil {
		return nil, err
	}
	s := &admintypes.Status{
		Mode: string(m.Config.Mode), Name: m.Config.Name, Version: member.Version,
		Cluster: admintypes.HexID(cs.Header.Cluster), Member: admintypes.HexID(cs.Header.Member), Term: cs.Header.Term, Revision: cs.Header.Revision,
		RaftIndex: cs.RaftIndex, AppliedIndex: cs.AppliedIndex, FeatureLevel: cs.FeatureLevel, Learner: cs.Learner,
		Size: cs.DBSize, SizeInUse: cs.DBSizeInUse, Quota: cs.Quota, CASize: cs.CASize,
		Members: []admintypes.StatusMember{}, Alarms: []string{}, Weakenings: m.InsecureSettings(), Damage: m.corruptFiles.count(),
	}
	for _, id := range mvcc.Spaces() {
		s.Keyspaces = append(s.Keyspaces, admintypes.StatusKeyspace{Name: id.Name(), SizeInUse: cs.SpaceSizes[id]})
	}
	if cs.Leader != 0 {
		s.Leader = admintypes.HexID(cs.Leader)
	}
	if r := cs.Refusals; r.Count > 0 {
		s.Refused, s.RefusedEntry = r.Count, r.Newest.String()
	}
	a := &assessment{
		Status: s, own: cs, members: members, reports: m.reports(), invalid: map[string]bool{},
		remedies: m.Mode.remedies, now: m.Env.Now(), largest: 2 * int64(m.Config.Limits.MaxRequestBytes), // keys count twice
	}
	if m.ForceIgnored {
		a.remedies.lostQuorum += "\nthis member ignores --force-new-cluster until it has been started once without the flag; that start needs no quorum"
	}
	if since, leaderless := m.Core.NoLeaderSince(); leaderless {
		a.leaderless = a.now.Sub(since)
	}
	for _, x := range members {
		c := m.contacts.of(x.ID)
		s.Members = append(s.Members, admintypes.StatusMember{
			ID: admintypes.HexID(x.ID), Name: x.Name, PeerURLs: x.PeerURLs, ClientURLs: x.ClientURLs, Learner: x.Learner, Leader: x.ID == cs.Leader,
			Answers: x.ID == cs.Header.Member || c.answers,
		})
		a.invalid[admintypes.HexID(x.ID)] = c.invalid != nil
	}
	s.Alarms = append(s.Alarms, cs.Errors...)
	s.Sealing, s.RestartBlocker = m.Data.Sealing(), admintypes.RestartBlocker(m.Data.Keys().State())
	s.Audit = m.Exports.Status()
	if e, err := m.Core.Encryption.Encryption(ctx, member.Self); err == nil && e != nil {
		s.Encryption = &admintypes.StatusEncryption{EncryptionStatus: adminapi.DescribeEncryption(e), File: m.Config.Seal.EncryptionConfig}
	}
	s.Upgrade = adminapi.DescribeUpgrade(cs.Upgrade)
	s.Certificates = m.certificates()
	s.Connections = m.Registry.Count()
	a.assessMembers()
	a.assessCopies()
	if m.Core.TrustIsStale() { // the missing leader is already listed as a problem
		a.Report(problem.StaleTrust, "member "+s.Name+" is serving only admins and health checks, because no leader has confirmed its revocations within --stale-trust",
			"reconnect this member to a majority of the members, or restart the member without --stale-trust")
	}
	m.checkQuotas(a)
	for _, check := range m.Mode.checks {
		check(m, ctx, a)
	}
	if s.Refused > m.RefusedBeforeStart {
		a.Report(problem.CommandRefused, fmt.Sprintf("%d commands were rejected since %s started because they trigger a bug in this release; the latest is in log entry %s", s.Refused-m.RefusedBeforeStart, s.NameOf(s.Member), s.RefusedEntry),
			"only those commands were lost. Report the bug with the entry that `holdfast debug raft-log` shows, and install a newer release")
	}
	return s, nil
}
