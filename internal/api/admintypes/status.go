package admintypes

import (
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/api/problem"
	"holdfast.dev/holdfast/internal/base/fault"
)

// NameOf formats a member's name and ID for use in messages.
func (s *Status) NameOf(id string) string {
	for _, m := range s.Members {
		if m.ID == id && m.Name != "" {
			return m.Name + " (" + id + ")"
		}
	}
	return id
}

// StatusReadOnly describes a read-only cluster, which rejects client writes.
type StatusReadOnly struct {
	Since     time.Time `json:"since"`
	Successor string    `json:"successor,omitempty"` // address of the cluster that took over, if any
}

// standbyMissing is how long a standby can be disconnected before the status reports it.
const standbyMissing = 5 * time.Minute

// StandbyMissing reports whether the status lists b as a problem.
func StandbyMissing(b backuptypes.Standby, now time.Time) bool {
	return now.Sub(b.Seen) > standbyMissing
}

// StatusEncryption describes the active encryption configuration.
type StatusEncryption struct {
	EncryptionStatus
	File string `json:"file,omitempty"` // this member's configuration file
}

// Succeeds reports whether this cluster has taken over from the given cluster, directly or
// indirectly.
func (s *Status) Succeeds(cluster uint64) bool {
	return slices.Contains(s.TookOverFrom, HexID(cluster))
}

// Serves reports whether the member with the given ID is a voter that serves current data in a
// cluster with a leader. A new member votes shortly before it serves.
func (s *Status) Serves(id string) bool {
	return s.Leader != "" && slices.ContainsFunc(s.Members, func(m StatusMember) bool {
		return m.ID == id && m.Name != "" && m.Answers && !m.Learner && !m.Behind
	})
}

// ClientURLs returns the client URLs of all members.
func (s *Status) ClientURLs() (urls []string) {
	for _, m := range s.Members {
		urls = append(urls, m.ClientURLs...)
	}
	return urls
}

// Status is the response to a status request. Its JSON field names are stable.
type Status struct {
	Mode         string              `json:"mode"`
	Name         string              `json:"name"`
	Version      string              `json:"version"`
	Cluster      string              `json:"cluster"`
	Datacenter   string              `json:"datacenter,omitempty"` // only under `holdfast server`
	Domain       string              `json:"domain,omitempty"`     // likewise
	Member       string              `json:"member"`
	Leader       string              `json:"leader,omitempty"`
	Term         uint64              `json:"term"`
	Revision     int64               `json:"revision"`
	RaftIndex    uint64              `json:"raftIndex"`
	AppliedIndex uint64              `json:"appliedIndex"`
	FeatureLevel uint32              `json:"featureLevel"`
	Learner      bool                `json:"learner"`
	Size         int64               `json:"sizeBytes"`
	SizeInUse    int64               `json:"sizeInUseBytes"`
	Quota        int64               `json:"quotaBytes"`
	CASize       int64               `json:"caSizeBytes"`         // logical size of the certificate records, which the quota does not count
	Keyspaces    []StatusKeyspace    `json:"keyspaces,omitempty"` // nil in earlier releases
	Members      []StatusMember      `json:"members"`
	Alarms       []string            `json:"alarms"`
	Sealing      Sealing             `json:"sealing"`
	Certificates []StatusCertificate `json:"certificates"`
	Connections  int                 `json:"connections"`
	AdminSocket  string              `json:"adminSocket,omitempty"` // path on this member's host
	Weakenings   []string            `json:"weakenings"`
	Damage       int64               `json:"damagedFiles"` // corrupt files found by the scrub and not yet replaced
	Encryption   *StatusEncryption   `json:"encryption,omitempty"`
	Backups      *backuptypes.Status `json:"backups,omitempty"`
	Audit        []AuditExport       `json:"audit,omitempty"` // this member's audit log export targets
	ReadOnly     *StatusReadOnly     `json:"readOnly,omitempty"`
	DrillOf      string              `json:"drillOf,omitempty"`      // the original cluster, after `restore --drill`
	TookOverFrom []string            `json:"tookOverFrom,omitempty"` // cluster IDs, oldest first
	Failover     *StatusFailover     `json:"failover,omitempty"`     // nil on Consul servers and in earlier releases
	// ReplacedMemberOf is the cluster that this host was a member of before `standby run --replace`.
	ReplacedMemberOf string                `json:"replacedMemberOf,omitempty"`
	Standbys         []backuptypes.Standby `json:"standbys,omitempty"`
	Upgrade          *UpgradeInfo          `json:"upgrade,omitempty"` // set while the cluster may have mixed versions
	// Refused is the number of commands that all members rejected because they trigger a bug in
	// this release. RefusedEntry is the latest log entry with such a command, as INDEX:HASH.
	Refused      uint64 `json:"refusedCommands"`
	RefusedEntry string `json:"refusedEntry,omitempty"`

	JoinSecret    bool                    `json:"joinSecret,omitempty"` // whether the cluster has ever had a join secret
	DeniedMembers []pkitypes.DeniedMember `json:"keptOut,omitempty"`    // removed members that the join secret does not admit

	Needs        []StatusNeed  `json:"needs"`  // problems that an operator has to solve
	Advice       []StatusNeed  `json:"advice"` // recommendations that are not urgent
	Quorum       StatusQuorum  `json:"quorum"`
	AlarmDetails []StatusAlarm `json:"alarmDetails"`
	CutOff       bool          `json:"cutOff"` // this member cannot reach any peer, so its status may be stale
	// RestartBlocker is set if no configured key would open this member's keyring at a restart.
	RestartBlocker *StatusNeed `json:"restartBlocker,omitempty"`

	// Generation identifies the cluster and its current members, for cluster.force. Only a member
	// with cluster.members reports it.
	Generation string `json:"generation,omitempty"`
	// Waiting means that the host is listed in cluster.members, but is not a member yet. Needs has
	// the reason, and the fields that describe a cluster are empty.
	Waiting bool `json:"waiting,omitempty"`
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

// RepeatLostChanges is the remedy for a recovery that may have lost the newest writes.
const RepeatLostChanges = "repeat the revocations and rotations that may be among the lost writes, including a rotation of the backup recovery code"

// StatusNeed describes a problem or recommendation, together with its remedy.
type StatusNeed struct {
	Reason string `json:"reason,omitempty"` // stable identifier; earlier releases omit it for recommendations
	What   string `json:"what"`
	Remedy string `json:"remedy"`           // alternatives are separate lines
	Manual string `json:"manual,omitempty"` // section of the manual with causes and alternatives
}

// Need describes an occurrence of p.
func Need(p problem.Problem, what, remedy string) StatusNeed {
	return StatusNeed{Reason: p.Reason, What: what, Remedy: remedy, Manual: p.Manual}
}

// Report adds an occurrence of p to the problems or the advice, according to its severity.
func (s *Status) Report(p problem.Problem, what, remedy string) {
	list := &s.Needs
	if p.Severity == problem.Advice {
		list = &s.Advice
	}
	*list = append(*list, Need(p, what, remedy))
}

// StatusFailover has the facts on which a cluster on the other side of a failover bases decisions.
type StatusFailover struct {
	// Fencing means that the cluster still tries to make a previous cluster read-only, or cannot tell.
	// It is false if that cluster has answered that the failover was abandoned.
	Fencing bool `json:"fencing"`
	// Writable has the IDs of the related clusters that a problem names as writable.
	Writable []string `json:"writable,omitempty"`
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

// StatusKeyspace is the size of one keyspace. The quota counts only the keyspace etcd.
type StatusKeyspace struct {
	Name      string `json:"name"`           // etcd, consul-kv, catalog, ca or system
	SizeInUse int64  `json:"sizeInUseBytes"` // logical size, including the history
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
	Behind       bool       `json:"behind,omitempty"`  // running, but unable to serve current data, so it does not count toward canLose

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

// HexID formats a cluster or member ID for use in messages.
func HexID(id uint64) string { return fmt.Sprintf("%016x", id) }

// RestartBlocker returns the problem that would keep a keyring closed at the next start, or nil. If
// the source lists several keys, one working key is enough.
func RestartBlocker(keys SealState) *StatusNeed {
	if slices.ContainsFunc(keys.Slots, func(s SealSlot) bool { return s.InUse && !s.Unavailable }) {
		return nil
	}
	for _, p := range keys.Problems {
		if p.Reason == problem.KeyProviderUnavailable.Reason || p.Reason == problem.KEKSourceMismatch.Reason {
			return new(Need(problem.Of(p.Reason, problem.Warning), p.Text, p.Hint))
		}
	}
	return nil
}

// Relative names a cluster on the other side of a failover, in the form "URL,URL (cluster ID)".
type Relative struct {
	Name string `json:"name"`
}

// ErrClientAgent is the response of a Consul client agent to a status request.
var ErrClientAgent = fault.New(fault.Unavailable, "this is a Consul client agent, which has no cluster status").
	WithHint("pass the address of a server in --endpoints; `holdfast consul members` lists the servers")

// ConsulStatusHint is the hint with which a Consul server denies a status request.
const ConsulStatusHint = "set CONSUL_HTTP_TOKEN or CONSUL_HTTP_TOKEN_FILE to a token with operator:read"
