package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/store/core"
)

// Status is the response to a status request. Its JSON field names are stable.
type Status struct {
	Mode         string                   `json:"mode"`
	Name         string                   `json:"name"`
	Version      string                   `json:"version"`
	Cluster      string                   `json:"cluster"`
	Member       string                   `json:"member"`
	Leader       string                   `json:"leader,omitempty"`
	Term         uint64                   `json:"term"`
	Revision     int64                    `json:"revision"`
	RaftIndex    uint64                   `json:"raftIndex"`
	AppliedIndex uint64                   `json:"appliedIndex"`
	FeatureLevel uint32                   `json:"featureLevel"`
	Learner      bool                     `json:"learner"`
	Size         int64                    `json:"sizeBytes"`
	SizeInUse    int64                    `json:"sizeInUseBytes"`
	Quota        int64                    `json:"quotaBytes"`
	Members      []StatusMember           `json:"members"`
	Alarms       []string                 `json:"alarms"`
	Sealing      admintypes.Sealing       `json:"sealing"`
	Certificates []StatusCertificate      `json:"certificates"`
	Connections  int                      `json:"connections"`
	AdminSocket  string                   `json:"adminSocket,omitempty"` // path on this member's host
	Weakenings   []string                 `json:"weakenings"`
	Damage       int64                    `json:"damagedFiles"` // corrupt files found by the scrub and not yet replaced
	Encryption   *StatusEncryption        `json:"encryption,omitempty"`
	Backups      *backuptypes.Status      `json:"backups,omitempty"`
	Audit        []admintypes.AuditExport `json:"audit,omitempty"` // this member's audit log export targets
	ReadOnly     *StatusReadOnly          `json:"readOnly,omitempty"`
	DrillOf      string                   `json:"drillOf,omitempty"`      // the original cluster, after `restore --drill`
	TookOverFrom []string                 `json:"tookOverFrom,omitempty"` // cluster IDs, oldest first
	// ReplacedMemberOf is the cluster that this host was a member of before `follow --replace`.
	ReplacedMemberOf string                  `json:"replacedMemberOf,omitempty"`
	Standbys         []backuptypes.Standby   `json:"standbys,omitempty"`
	Upgrade          *admintypes.UpgradeInfo `json:"upgrade,omitempty"` // set while the cluster may have mixed versions
	// Refused is the number of commands that all members rejected because they trigger a bug in
	// this release. RefusedEntry is the latest log entry with such a command, as INDEX:HASH.
	Refused      uint64 `json:"refusedCommands"`
	RefusedEntry string `json:"refusedEntry,omitempty"`

	Needs        []StatusNeed  `json:"needs"`  // problems that an operator has to solve
	Advice       []StatusNeed  `json:"advice"` // recommendations that are not urgent
	Quorum       StatusQuorum  `json:"quorum"`
	AlarmDetails []StatusAlarm `json:"alarmDetails"`
	CutOff       bool          `json:"cutOff"` // this member cannot reach any peer, so its status may be stale
	// RestartBlocker is set if no configured key would open this member's keyring at a restart.
	RestartBlocker *StatusNeed `json:"restartBlocker,omitempty"`

	largest     int64 // maximum quota that one request can use
	provenPeers bool  // under `holdfast etcd`: peers authenticate with CA-signed certificates
}

// Healthy reports whether the member has looked for problems and has found none.
func (s *Status) Healthy() bool { return len(s.Needs) == 0 && s.Quorum.Voters > 0 }

// Verdict returns the summary with which `holdfast status` and the console begin, and the clause
// that follows the summary.
func (s *Status) Verdict() (summary, detail string) {
	switch {
	case s.Quorum.Voters == 0:
		return "the queried member runs an earlier release that does not report problems", "upgrade it"
	case len(s.Needs) == 0:
		return "no problems found", s.Quorum.Text
	case len(s.Needs) == 1:
		return "1 problem found", s.Quorum.Text
	}
	return fmt.Sprintf("%d problems found", len(s.Needs)), s.Quorum.Text
}

// StatusNeed describes a problem or recommendation, together with its remedy.
type StatusNeed struct {
	Reason string `json:"reason,omitempty"` // stable identifier; empty for recommendations
	What   string `json:"what"`
	Remedy string `json:"remedy"`
}

// StatusQuorum describes how many more member failures the cluster tolerates. Voters is 0 in
// responses from earlier releases.
type StatusQuorum struct {
	Voters  int    `json:"voters"`
	Answer  int    `json:"answering"` // reachable voters
	Needed  int    `json:"needed"`
	CanLose int    `json:"canLose"` // voter failures tolerated before writes stop; -1 without a quorum
	Text    string `json:"text"`
}

// StatusAlarm is an alarm with its cause and its remedy.
type StatusAlarm struct {
	Alarm  string `json:"alarm"`
	Member string `json:"member"`
	Cause  string `json:"cause"`
	Remedy string `json:"remedy"`
}

// StatusMember is one member of the cluster.
type StatusMember struct {
	ID         string   `json:"id"`
	Name       string   `json:"name"`
	PeerURLs   []string `json:"peerURLs"`
	ClientURLs []string `json:"clientURLs"`
	Learner    bool     `json:"learner"`
	Leader     bool     `json:"leader"`

	Answers      bool       `json:"answers"`             // reachable from the reporting member
	LastHeard    *time.Time `json:"lastHeard,omitempty"` // if unreachable, when any member last heard from it; nil if unknown
	Version      string     `json:"version,omitempty"`
	AppliedIndex uint64     `json:"appliedIndex,omitempty"`
	Repairs      bool       `json:"repairs,omitempty"` // replacing its corrupt state with a copy from another member

	// The following fields are nil if the member is unreachable or does not report them.
	Disk        *StatusDisk        `json:"disk,omitempty"`
	Certificate *StatusCertificate `json:"nextCertificate,omitempty"` // its certificate that expires first
}

// StatusDisk describes the file system of a member's data directory.
type StatusDisk struct {
	Free    int64 `json:"freeBytes"`
	Total   int64 `json:"totalBytes,omitempty"` // 0 if the member runs an earlier release
	Reserve int64 `json:"reserveBytes"`         // free space below which the member raises NOSPACE; negative if disabled
}

// StatusCertificate is one of this member's certificates.
type StatusCertificate struct {
	Side         string    `json:"side"`
	Use          string    `json:"use"`
	Subject      string    `json:"subject"`
	NotBefore    time.Time `json:"notBefore"`
	NotAfter     time.Time `json:"notAfter"`
	RenewsItself bool      `json:"renewsItself"`
}

// overview serves status requests. overview never modifies the cluster.
type overview struct {
	*self
	core               *core.Core
	registry           *authn.Registry
	reports            *reports
	authority          *authority.Authority // nil if a Consul agent runs the member
	gossipKeys         *gossipkeys.Service
	encryption         string // this member's encryption configuration file
	insecureSettings   func() []string
	refusedBeforeStart uint64 // commands rejected because of a bug before this start
}

// status returns the member's status. The method requires the same permission as etcd's Status RPC.
func (o *overview) status(ctx context.Context, who policy.Principal) (*Status, error) {
	cs, err := o.core.Status(ctx, who)
	if err != nil {
		return nil, err
	}
	o.reports.askAll(ctx)
	return o.describe(ctx, cs)
}

// describe builds the member's status from the reports that it already has.
func (o *overview) describe(ctx context.Context, cs core.Status) (*Status, error) {
	members, err := o.core.Membership.Members(ctx, system, false)
	if err != nil {
		return nil, err
	}
	s := &Status{
		Mode: string(o.config.Mode), Name: o.config.Name, Version: Version,
		Cluster: HexID(cs.Header.Cluster), Member: HexID(cs.Header.Member), Term: cs.Header.Term, Revision: cs.Header.Revision,
		RaftIndex: cs.RaftIndex, AppliedIndex: cs.AppliedIndex, FeatureLevel: cs.FeatureLevel, Learner: cs.Learner,
		Size: cs.DBSize, SizeInUse: cs.DBSizeInUse, Quota: cs.Quota,
		Members: []StatusMember{}, Alarms: []string{}, Weakenings: o.insecureSettings(), Damage: o.corruptFiles.count(),
	}
	if cs.Leader != 0 {
		s.Leader = HexID(cs.Leader)
	}
	if r := cs.Refusals; r.Count > 0 {
		s.Refused, s.RefusedEntry = r.Count, r.Newest.String()
	}
	for _, m := range members {
		s.Members = append(s.Members, StatusMember{
			ID: HexID(m.ID), Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.Learner, Leader: m.ID == cs.Leader,
		})
	}
	s.Alarms = append(s.Alarms, cs.Errors...)
	s.Sealing, s.RestartBlocker = o.disk.data.Sealing(), RestartBlocker(o.disk.data.Keys().State())
	s.Audit = o.exports.Status()
	s.Encryption = o.encryptionStatus(ctx)
	s.Upgrade = adminapi.DescribeUpgrade(cs.Upgrade)
	s.Certificates = o.ids.certificates()
	s.Connections, _ = o.registry.Count()
	if o.renewal != nil {
		s.AdminSocket = o.renewal.socket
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
	if s.Refused > o.refusedBeforeStart {
		s.Needs = append(s.Needs, StatusNeed{
			Reason: needCommand,
			What:   fmt.Sprintf("%d commands were rejected since %s started because they trigger a bug in this release; the latest is in log entry %s", s.Refused-o.refusedBeforeStart, s.nameOf(s.Member), s.RefusedEntry),
			Remedy: "only those commands were lost. Report the bug with the entry that `holdfast debug raft-log` shows, and install a newer release",
		})
	}
	return s, nil
}

func (o *overview) encryptionStatus(ctx context.Context) *StatusEncryption {
	e, err := o.core.Encryption.Encryption(ctx, system)
	if err != nil || e == nil {
		return nil
	}
	return &StatusEncryption{EncryptionStatus: adminapi.DescribeEncryption(e), File: o.encryption}
}

// HexID formats a cluster or member ID for use in messages.
func HexID(id uint64) string { return fmt.Sprintf("%016x", id) }

// Version is the Holdfast version.
const Version = "0.1.0"

func readFile(name string) ([]byte, error) { return userfile.ReadFile(name, userfile.MaxConfig) }

// RestartBlocker returns the problem that would keep a keyring closed at the next start, or nil. If
// the source lists several keys, one working key is enough.
func RestartBlocker(keys admintypes.SealState) *StatusNeed {
	if slices.ContainsFunc(keys.Slots, func(s admintypes.SealSlot) bool { return s.InUse && !s.Unavailable }) {
		return nil
	}
	for _, p := range keys.Problems {
		if p.Reason == admintypes.SealProviderUnavailable || p.Reason == admintypes.SealSourceMismatch {
			return &StatusNeed{Reason: p.Reason, What: p.Text, Remedy: p.Hint}
		}
	}
	return nil
}
