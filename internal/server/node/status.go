package node

import (
	"context"
	"fmt"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/adminapi"
	"holdfast.dev/holdfast/internal/server/auditexport"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/core"
)

// Status is the answer to a status request. The field names of its JSON form are stable.
type Status struct {
	Mode         string               `json:"mode"`
	Name         string               `json:"name"`
	Version      string               `json:"version"`
	Cluster      string               `json:"cluster"`
	Member       string               `json:"member"`
	Leader       string               `json:"leader,omitempty"`
	Term         uint64               `json:"term"`
	Revision     int64                `json:"revision"`
	RaftIndex    uint64               `json:"raftIndex"`
	AppliedIndex uint64               `json:"appliedIndex"`
	FeatureLevel uint32               `json:"featureLevel"`
	Learner      bool                 `json:"learner"`
	Size         int64                `json:"sizeBytes"`
	SizeInUse    int64                `json:"sizeInUseBytes"`
	Quota        int64                `json:"quotaBytes"`
	Members      []StatusMember       `json:"members"`
	Alarms       []string             `json:"alarms"`
	Sealing      datadir.Sealing      `json:"sealing"`
	Certificates []StatusCertificate  `json:"certificates"`
	Connections  int                  `json:"connections"`
	Weakenings   []string             `json:"weakenings"`
	Damage       int64                `json:"damagedFiles"` // found by the scrub and not replaced since
	Encryption   *StatusEncryption    `json:"encryption,omitempty"`
	Backups      *backup.Status       `json:"backups,omitempty"`
	Audit        []auditexport.Status `json:"audit,omitempty"` // where this member sends its audit record
	ReadOnly     *StatusReadOnly      `json:"readOnly,omitempty"`
	TookOverFrom []string             `json:"tookOverFrom,omitempty"` // cluster IDs, oldest first
	// ReplacedMemberOf is the cluster that this host was a member of before `follow --replace`.
	ReplacedMemberOf string                  `json:"replacedMemberOf,omitempty"`
	Standbys         []backup.Standby        `json:"standbys,omitempty"`
	Upgrade          *admintypes.UpgradeInfo `json:"upgrade,omitempty"` // while members of two versions can be in the cluster
	// Number of commands that all members have refused because they trigger a defect of the release, and the newest entry of the log with
	// one, as INDEX:HASH.
	Refused      uint64 `json:"refusedCommands"`
	RefusedEntry string `json:"refusedEntry,omitempty"`

	Needs        []StatusNeed  `json:"needs"`  // problems that an operator has to solve; empty: none
	Advice       []StatusNeed  `json:"advice"` // useful steps that are not urgent
	Quorum       StatusQuorum  `json:"quorum"`
	AlarmDetails []StatusAlarm `json:"alarmDetails"`
	CutOff       bool          `json:"cutOff"` // this member is not connected to any other one: its status may be old

	largest     int64 // the largest part of the quota that one request can use
	provenPeers bool  // under `holdfast etcd`: members show each other certificates of a CA
}

// StatusNeed is one problem that an operator has to solve, and what to do.
type StatusNeed struct {
	Reason string `json:"reason,omitempty"` // does not change, unlike the text; empty: advice
	What   string `json:"what"`
	Remedy string `json:"remedy"`
}

// StatusQuorum says how many members may still fail. Voters is 0 if the answer comes from an earlier release.
type StatusQuorum struct {
	Voters  int    `json:"voters"`
	Answer  int    `json:"answering"` // of the voters
	Needed  int    `json:"needed"`
	CanLose int    `json:"canLose"` // how many more voters may fail before writes stop; -1: there is no quorum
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

	Answers      bool       `json:"answers"`             // it answers the member that sends this status
	LastHeard    *time.Time `json:"lastHeard,omitempty"` // if it does not answer: when any member last heard from it; absent: unknown
	Version      string     `json:"version,omitempty"`
	AppliedIndex uint64     `json:"appliedIndex,omitempty"`
	Repairs      bool       `json:"repairs,omitempty"` // its state is damaged, and it takes that of another member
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

// overview answers status requests. It changes nothing.
type overview struct {
	*self
	core       *core.Core
	registry   *authn.Registry
	reports    *reports
	authority  *authority.Authority // nil: a Consul agent runs the member
	encryption string               // file with the encryption configuration of this member
	weaknesses func() []string
	defects    uint64 // number of commands refused because of a defect before this start
}

// status returns the member's status. It needs the same right as etcd's Status.
func (o *overview) status(ctx context.Context, who policy.Principal) (*Status, error) {
	cs, err := o.core.Status(ctx, who)
	if err != nil {
		return nil, err
	}
	o.reports.askAll(ctx)
	return o.describe(ctx, cs)
}

// describe returns the member's status by the reports that it has.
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
		Members: []StatusMember{}, Alarms: []string{}, Weakenings: o.weaknesses(), Damage: o.damages.count(),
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
	s.Sealing = o.disk.data.Sealing()
	s.Audit = o.exports.Status()
	s.Encryption = o.encryptionStatus(ctx)
	s.Upgrade = adminapi.DescribeUpgrade(cs.Upgrade)
	s.Certificates = o.ids.certificates()
	s.Connections, _ = o.registry.Count()
	o.assess(s, cs)
	s.Needs = append(s.Needs, o.endingAuthorities(ctx)...)
	s.Needs = append(s.Needs, o.endingIssued(ctx)...)
	o.assessRemoved(ctx, s)
	o.assessBackups(ctx, s)
	o.assessStandbys(ctx, s, cs.ReadOnly)
	if s.Refused > o.defects {
		s.Needs = append(s.Needs, StatusNeed{
			Reason: needCommand,
			What:   fmt.Sprintf("%d commands were refused since %s was started, because deciding them meets a defect of this release; the newest is in entry %s", s.Refused-o.defects, s.nameOf(s.Member), s.RefusedEntry),
			Remedy: "nothing is lost but what they would have done: report the entry, and install a newer release (`holdfast debug raft-log` shows it)",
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

// HexID returns an id in the form for messages.
func HexID(id uint64) string { return fmt.Sprintf("%016x", id) }

// Version is Holdfast's own.
const Version = "0.1.0"

func readFile(name string) ([]byte, error) { return userfile.ReadFile(name, userfile.MaxConfig) }
