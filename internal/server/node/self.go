package node

import (
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/auditexport"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// self collects a running member's information about itself.
type self struct {
	config       *config.Config
	env          Env
	disk         *disk
	corruptFiles *corruptFiles
	replica      *replica.Replica
	ids          identities
	contacts     *contacts
	disks        diskComparison
	backups      *backup.Service // may be nil
	record       *audit.Record
	exports      *auditexport.Exporter
	kmsKeys      *kmskeys.Keys
	etcd         *etcdDir // only under `holdfast etcd`
	renewal      *renewal // only under `holdfast server`
}

// report returns this member's report.
func (s *self) report() *memberReport {
	status := s.replica.Status()
	r := &memberReport{
		Version: Version, Level: state.MaxLevel, AppliedIndex: status.Applied, Damage: s.corruptFiles.count(), Repair: reportRepair(status, s.env.Now()),
		Certificates: s.ids.certificates(), Silent: map[string]int64{}, Moved: map[string][]string{}, FreeDisk: -1, Reserve: reserveOf(s.config),
		RecoveryCode: s.disk.data.HasRecovery(), Public: publicEndpoints(s.config), Audit: s.reportAudit(), Advice: append(s.etcd.advice(), s.renewal.advice()...),
	}
	r.Disk = s.disks.report(status)
	r.Keys = s.disk.data.Keys().Problems()
	for _, a := range s.disk.data.Keys().Advice() {
		r.Advice = append(r.Advice, StatusNeed{What: a.Text, Remedy: a.Hint})
	}
	r.Host = s.reportHost()
	r.KMSRefusals = s.kmsKeys.Refusals()
	if status.Leader != 0 {
		r.Leader = HexID(status.Leader)
	}
	if free, total, err := s.disk.data.Space().Usage(); err == nil {
		r.FreeDisk, r.TotalDisk = free, total
	}
	if status.Self && s.backups != nil {
		p := s.backups.Progress()
		r.Backups = &p
	}
	for _, p := range status.Peers {
		if urls := s.contacts.of(p.ID).urls; len(urls) > 0 && !slices.Contains(p.URLs, urls[0]) {
			r.Moved[HexID(p.ID)] = urls
		}
		if !p.HeardAt.IsZero() {
			r.Silent[HexID(p.ID)] = int64(s.env.Now().Sub(p.HeardAt) / time.Second)
		}
	}
	return r
}

// certificates describes the certificates of all sides.
func (i identities) certificates() []StatusCertificate {
	out := []StatusCertificate{}
	for _, side := range i.all() {
		for _, c := range side.Certificates() {
			out = append(out, StatusCertificate{Side: c.Side.String(), Use: c.Use, Subject: c.Subject, NotBefore: c.NotBefore, NotAfter: c.NotAfter, RenewsItself: c.RenewsItself})
		}
	}
	return out
}
