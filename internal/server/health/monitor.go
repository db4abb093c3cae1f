package health

import (
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/auditexport"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/tracing"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Monitor exchanges reports with the other members, and assesses the health of the cluster for
// the status and the metrics. It never modifies the cluster.
type Monitor struct {
	member.Runtime
	Options

	corruptFiles corruptFiles
	contacts     contacts
	disks        diskComparison
	own          ownCondition
	metrics      *memberMetrics
	latest       atomic.Pointer[admintypes.Status] // for the metrics; nil if the status is unavailable
	returned     chan struct{}                     // signaled when an unreachable member sends a request
}

// Options holds what a Monitor observes. Only Authority and Tracer may be nil.
type Options struct {
	Core               *core.Core
	Data               *datadir.Dir
	Store              *replica.Store
	Replica            *replica.Replica
	Authority          *authority.Authority
	Backups            *backup.Service
	Record             *audit.Record
	Registry           *authn.Registry
	Repairer           *repair.Repairer
	ForeignPeers       *member.ForeignPeers
	TLS                member.Identities
	Tracer             *tracing.Tracer
	Succession         failover.Succession
	Mode               Mode
	Addresses          *joining.Addresses
	LeftBehind         *joining.LeftBehind
	Exports            *auditexport.Exporter
	KMSKeys            *kmskeys.Keys
	InsecureSettings   func() []string
	RefusedBeforeStart uint64 // commands rejected because of a bug before this start
	ForceIgnored       bool   // --force-new-cluster is set, but has no effect at this start
}

// NewMonitor returns a monitor whose Options the caller sets as the components open. Its methods can
// be passed to other components at once, but only Machine, ObserveSync and Register may be called
// before Attach.
func NewMonitor(r member.Runtime) *Monitor {
	return &Monitor{
		Runtime: r, corruptFiles: corruptFiles{fs: r.Env.FS, files: map[string]bool{}}, contacts: contacts{by: map[uint64]contact{}},
		metrics: newMemberMetrics(), returned: make(chan struct{}, 1),
	}
}

// Attach serves the requests of other members through r.
func (m *Monitor) Attach(r *replica.Replica) {
	m.Replica = r
	m.Replica.Handle(MethodReport, m.serve)
	m.Replica.Handle(methodConnections, m.serveConnections)
	m.Replica.Handle(methodUsage, m.serveUsage)
	m.Replica.Handle(methodDirectory, m.serveDirectory)
}

// report returns this member's report.
func (m *Monitor) report() *memberReport {
	status := m.Replica.Status()
	r := &memberReport{
		Version: member.Version, Level: state.MaxLevel, AppliedIndex: status.Applied, Damage: m.corruptFiles.count(), Repair: reportRepair(status, m.Env.Now()),
		Certificates: m.certificates(), Silent: map[string]int64{}, Moved: map[string][]string{}, FreeDisk: -1, Reserve: member.ReserveOf(m.Config),
		RecoveryCode: m.Data.HasRecovery(), Public: member.PublicEndpoints(m.Config), Audit: m.reportAudit(),
	}
	r.Time = m.Env.Now().UTC()
	m.Mode.report(m, r)
	r.Disk, r.Condition = m.disks.report(status), m.condition(status)
	r.FewFiles, r.MostConnections = m.Registry.ShortOfDescriptors(r.Time), m.mostConnections(r.Time)
	r.Keys = m.Data.Keys().Problems()
	for _, a := range m.Data.Keys().Advice() {
		r.Advice = append(r.Advice, admintypes.StatusNeed{Reason: a.Reason, What: a.Text, Remedy: a.Hint})
	}
	r.KMSRefusals, r.Copies, r.LeftBehind = m.KMSKeys.Refusals(), m.reportCopies(), m.LeftBehind.Running()
	r.Forced = m.LeftBehind.RecentlyForced()
	refused := m.Core.Prefixes.QuotaRefusals()
	r.PrefixRefusals = reportRefused(refused.Prefix, r.Time)
	r.StoreRefusals = reportRefused(refused.Store, r.Time)
	if status.Leader != 0 {
		r.Leader = admintypes.HexID(status.Leader)
	}
	if free, total, err := m.Data.Space().Usage(); err == nil {
		r.FreeDisk, r.TotalDisk = free, total
	}
	if status.Self {
		p := m.Backups.Progress()
		r.Backups = &p
	} else {
		r.BackupDirectory = m.Backups.DirectoryProblem()
	}
	for _, p := range status.Peers {
		if urls := m.Addresses.Reported(p.ID); len(urls) > 0 && !slices.Contains(p.URLs, urls[0]) {
			r.Moved[admintypes.HexID(p.ID)] = urls
		}
		if !p.HeardAt.IsZero() {
			r.Silent[admintypes.HexID(p.ID)] = int64(m.Env.Now().Sub(p.HeardAt) / time.Second)
		}
	}
	return r
}

// certificates describes the certificates of all sides.
func (m *Monitor) certificates() []admintypes.StatusCertificate {
	out := []admintypes.StatusCertificate{}
	for _, side := range m.TLS.All() {
		for _, c := range side.Certificates() {
			out = append(out, admintypes.StatusCertificate{Side: c.Side.String(), Use: c.Use, Subject: c.Subject, NotBefore: c.NotBefore, NotAfter: c.NotAfter, RenewsItself: c.RenewsItself})
		}
	}
	return out
}
