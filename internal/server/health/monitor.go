package health

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/server/auditexport"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/joining"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/state"
)

// Monitor exchanges reports with the other members, and assesses the health of the cluster for
// the status and the metrics. It never modifies the cluster.
type Monitor struct {
	*member.Member
	Addresses        *joining.Addresses
	Exports          *auditexport.Exporter
	KMSKeys          *kmskeys.Keys
	InsecureSettings func() []string
	Etcd             *joining.EtcdDir    // only under `holdfast etcd`
	Host             *hostadmin.Host     // only under `holdfast server`
	GossipKeys       *gossipkeys.Service // only under `holdfast server`

	corruptFiles       *corruptFiles
	contacts           contacts
	disks              diskComparison
	metrics            *memberMetrics
	needs              needCounts
	returned           chan struct{} // signaled when an unreachable member sends a request
	RefusedBeforeStart uint64        // commands rejected because of a bug before this start
}

// NewMonitor returns the monitor of m. The caller sets the exported fields before it calls Attach.
func NewMonitor(m *member.Member) *Monitor {
	return &Monitor{
		Member: m, corruptFiles: newCorruptFiles(m.Env.FS), contacts: contacts{by: map[uint64]contact{}},
		metrics: newMemberMetrics(), returned: make(chan struct{}, 1),
	}
}

// Attach serves the requests of other members once the replica is open.
func (o *Monitor) Attach() {
	o.Replica.Handle(MethodReport, o.serve)
	o.Replica.Handle(methodConnections, (&Connections{o.Member}).serve)
}

// report returns this member's report.
func (o *Monitor) report() *memberReport {
	status := o.Replica.Status()
	r := &memberReport{
		Version: member.Version, Level: state.MaxLevel, AppliedIndex: status.Applied, Damage: o.corruptFiles.count(), Repair: reportRepair(status, o.Env.Now()),
		Certificates: o.certificates(), Silent: map[string]int64{}, Moved: map[string][]string{}, FreeDisk: -1, Reserve: member.ReserveOf(o.Config),
		RecoveryCode: o.Data.HasRecovery(), Public: member.PublicEndpoints(o.Config), Audit: o.reportAudit(), Advice: append(o.Etcd.Advice(), o.Host.Advice()...),
	}
	r.Disk = o.disks.report(status)
	r.Keys = o.Data.Keys().Problems()
	for _, a := range o.Data.Keys().Advice() {
		r.Advice = append(r.Advice, admintypes.StatusNeed{What: a.Text, Remedy: a.Hint})
	}
	r.Host = o.reportHost()
	r.KMSRefusals = o.KMSKeys.Refusals()
	if status.Leader != 0 {
		r.Leader = admintypes.HexID(status.Leader)
	}
	if free, total, err := o.Data.Space().Usage(); err == nil {
		r.FreeDisk, r.TotalDisk = free, total
	}
	if status.Self && o.Backups != nil {
		p := o.Backups.Progress()
		r.Backups = &p
	}
	for _, p := range status.Peers {
		if urls := o.Addresses.Reported(p.ID); len(urls) > 0 && !slices.Contains(p.URLs, urls[0]) {
			r.Moved[admintypes.HexID(p.ID)] = urls
		}
		if !p.HeardAt.IsZero() {
			r.Silent[admintypes.HexID(p.ID)] = int64(o.Env.Now().Sub(p.HeardAt) / time.Second)
		}
	}
	return r
}

// certificates describes the certificates of all sides.
func (o *Monitor) certificates() []admintypes.StatusCertificate {
	out := []admintypes.StatusCertificate{}
	for _, side := range o.TLS.All() {
		for _, c := range side.Certificates() {
			out = append(out, admintypes.StatusCertificate{Side: c.Side.String(), Use: c.Use, Subject: c.Subject, NotBefore: c.NotBefore, NotAfter: c.NotAfter, RenewsItself: c.RenewsItself})
		}
	}
	return out
}
