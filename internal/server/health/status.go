package health

import (
	"context"
	"fmt"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
)

// Status returns the member's status. The method requires the same permission as etcd's Status RPC.
func (o *Monitor) Status(ctx context.Context, who policy.Principal) (*admintypes.Status, error) {
	cs, err := o.Core.Status(ctx, who)
	if err != nil {
		return nil, err
	}
	o.askAll(ctx)
	return o.describe(ctx, cs)
}

// describe builds the member's status from the reports that it already has.
func (o *Monitor) describe(ctx context.Context, cs core.Status) (*admintypes.Status, error) {
	members, err := o.Members(ctx)
	if err != nil {
		return nil, err
	}
	s := &admintypes.Status{
		Mode: string(o.Config.Mode), Name: o.Config.Name, Version: member.Version,
		Cluster: admintypes.HexID(cs.Header.Cluster), Member: admintypes.HexID(cs.Header.Member), Term: cs.Header.Term, Revision: cs.Header.Revision,
		RaftIndex: cs.RaftIndex, AppliedIndex: cs.AppliedIndex, FeatureLevel: cs.FeatureLevel, Learner: cs.Learner,
		Size: cs.DBSize, SizeInUse: cs.DBSizeInUse, Quota: cs.Quota,
		Members: []admintypes.StatusMember{}, Alarms: []string{}, Weakenings: o.InsecureSettings(), Damage: o.corruptFiles.count(),
	}
	if cs.Leader != 0 {
		s.Leader = admintypes.HexID(cs.Leader)
	}
	if r := cs.Refusals; r.Count > 0 {
		s.Refused, s.RefusedEntry = r.Count, r.Newest.String()
	}
	for _, m := range members {
		s.Members = append(s.Members, admintypes.StatusMember{
			ID: admintypes.HexID(m.ID), Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.Learner, Leader: m.ID == cs.Leader,
		})
	}
	s.Alarms = append(s.Alarms, cs.Errors...)
	s.Sealing, s.RestartBlocker = o.Data.Sealing(), admintypes.RestartBlocker(o.Data.Keys().State())
	s.Audit = o.Exports.Status()
	s.Encryption = o.encryptionStatus(ctx)
	s.Upgrade = adminapi.DescribeUpgrade(cs.Upgrade)
	s.Certificates = o.certificates()
	s.Connections, _ = o.Registry.Count()
	if o.Host != nil {
		s.AdminSocket = o.Host.Socket
	}
	o.assess(s, cs)
	s.Needs = append(s.Needs, o.expiringAuthorities(ctx)...)
	s.Needs = append(s.Needs, o.expiringIssued(ctx)...)
	s.Needs = append(s.Needs, o.unrecordedCertificates(ctx)...)
	s.Needs = append(s.Needs, o.nameCollisions(ctx)...)
	s.Needs = append(s.Needs, o.neededKMSKeys(ctx)...)
	s.Needs = append(s.Needs, o.aclMismatch(members)...)
	o.assessRemoved(ctx, s)
	o.assessBackups(ctx, s)
	o.assessAgents(ctx, s) // after assessBackups, which recognizes a drill
	o.assessStandbys(ctx, s, cs.ReadOnly)
	if s.Refused > o.RefusedBeforeStart {
		s.Needs = append(s.Needs, admintypes.StatusNeed{
			Reason: needCommand,
			What:   fmt.Sprintf("%d commands were rejected since %s started because they trigger a bug in this release; the latest is in log entry %s", s.Refused-o.RefusedBeforeStart, s.NameOf(s.Member), s.RefusedEntry),
			Remedy: "only those commands were lost. Report the bug with the entry that `holdfast debug raft-log` shows, and install a newer release",
		})
	}
	return s, nil
}

func (o *Monitor) encryptionStatus(ctx context.Context) *admintypes.StatusEncryption {
	e, err := o.Core.Encryption.Encryption(ctx, member.Self)
	if err != nil || e == nil {
		return nil
	}
	return &admintypes.StatusEncryption{EncryptionStatus: adminapi.DescribeEncryption(e), File: o.Config.Seal.EncryptionConfig}
}
