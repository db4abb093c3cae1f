package member

import (
	"cmp"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/layout"
)

// Lineage marks the data directory of a member that `holdfast standby run` has created. It contains what
// the host needs in order to become a standby again.
type Lineage struct {
	Former    uint64   `json:"former,omitempty"`    // the cluster that it took over from, or 0 if it joined
	Failover  string   `json:"failover,omitempty"`  // see RemoteCluster.Failover
	Left      uint64   `json:"left,omitempty"`      // see RemoteCluster.Left
	Endpoints []string `json:"endpoints,omitempty"` // of the cluster that the standby followed
	// KeyFile and CertFile are the files of the standby's certificate, which stays valid. Credential
	// has their contents, because admins are told to delete the files.
	KeyFile    string                     `json:"keyFile,omitempty"`
	CertFile   string                     `json:"certFile,omitempty"`
	Credential *admintypes.HostCredential `json:"credential,omitempty"`
	// Replace is whether the last accepted `holdfast standby run` had --replace. Earlier releases omit it.
	Replace *bool `json:"replace,omitempty"`
}

// HadReplace reports whether --replace is part of the member's usual command line. For a member that
// an earlier release promoted, that is known only if the standby replaced a member.
func (l *Lineage) HadReplace() bool {
	if l.Replace == nil {
		return l.Left != 0
	}
	return *l.Replace
}

// Left returns the ID of this host's previous cluster, whose client context is obsolete.
func (d *Disk) Left() uint64 {
	var l Lineage
	if _, err := d.Data.LoadJSON(layout.Lineage, &l); err != nil {
		d.Env.Log.Warn("failed to read the ID of this host's previous cluster", "error", err)
	}
	return cmp.Or(d.Info.Left, l.Left)
}
