package failover

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/member"
)

// StoredMember is what `holdfast standby run` needs to know about the member in a data directory before
// a standby takes its place.
type StoredMember struct {
	clusterView
	Cluster, Member uint64
	WasStandby      bool     // `holdfast standby run` created the member
	Promoted        bool     // a failover created the member
	HadReplace      bool     // --replace is part of its usual `holdfast standby run` command line
	ReplaceUnknown  bool     // an earlier release created the member, so HadReplace is a guess
	Followed        []string // the endpoints of the cluster Former, if they are known

	files   files
	config  *config.Config
	env     member.Env
	lineage member.Lineage
	host    *admintypes.HostCredential // nil if it cannot be read
}

// InspectMember reads the data directory of a member, which may be running.
func InspectMember(c *config.Config, env member.Env) (*StoredMember, error) {
	data, err := datadir.Peek(c, env.DataDir())
	if err != nil {
		return nil, err
	}
	info, m := new(bootstrap.Info), &StoredMember{config: c, env: env}
	_, infoErr := data.LoadJSON(layout.Member, info)
	_, viewErr := data.LoadJSON(layout.ClusterView, &m.clusterView)
	if m.files.abandoned, err = data.LoadJSON(layout.Abandoned, new(string)); err != nil {
		return nil, err
	}
	if m.WasStandby, err = data.LoadJSON(layout.Lineage, &m.lineage); err == nil && !m.WasStandby {
		err = m.readOrigin(data)
	}
	m.Cluster, m.Member, m.Former = info.Cluster, info.Member, cmp.Or(m.lineage.Former, m.Former)
	m.Failover = cmp.Or(m.lineage.Failover, m.Failover)
	m.Promoted, m.HadReplace, m.Followed = m.lineage.Former != 0, m.lineage.HadReplace(), m.lineage.Endpoints
	m.ReplaceUnknown = m.WasStandby && m.lineage.Replace == nil
	m.files.promoted, m.files.settled = m.Former != 0, m.Settled
	m.files.superseded = m.Successor != "" && (m.Former == 0 || ParseSuccessor(m.Successor).Cluster != m.Former)
	if host, err := hostadmin.LoadCredential(env, data, m.Cluster); err == nil {
		m.host = host
		// Earlier releases recorded only the paths of the standby's certificate and key.
		if l := &m.lineage; l.Credential == nil && !datadir.Confined(env.FS) {
			cert, certErr := member.ReadFile(l.CertFile)
			if key, err := member.ReadFile(l.KeyFile); certErr == nil && err == nil {
				l.Credential = &admintypes.HostCredential{CA: host.CA, Cert: string(cert), Key: string(key)}
			}
		}
	}
	return m, errors.Join(infoErr, viewErr, err)
}

// Phase returns the directory's phase.
func (m *StoredMember) Phase() Phase { return phaseOf(m.files) }

// PhaseBeforeAbandon is like Phase, but ignores the mark of Abandon.
func (m *StoredMember) PhaseBeforeAbandon() Phase {
	f := m.files
	f.abandoned = false
	return phaseOf(f)
}

// readOrigin reads the first audit event, which is the only place where the earliest releases
// recorded a failover. If that event has been deleted, the member counts as a former standby, so
// that it still starts as in those releases.
func (m *StoredMember) readOrigin(data *datadir.Dir) error {
	if !data.HasAuditRecord() {
		return nil
	}
	var first audit.Event
	_, err := data.ReadAudit(func(e audit.Event) error {
		first = e
		return io.EOF
	})
	if !errors.Is(err, io.EOF) {
		return err
	}
	m.files.salvaged = first.Action == actionSalvage
	m.WasStandby = first.Action == actionTakeOver || first.Seq > 1
	if words := strings.Fields(first.Subject); first.Action == actionTakeOver && len(words) > 1 {
		m.lineage.Former, _ = strconv.ParseUint(words[1], 16, 64) // 0 means unknown
	}
	return nil
}

// store writes one encrypted file. It fails with datadir.ErrLocked while the member is running.
func (m *StoredMember) store(name string, v any) error {
	data, err := datadir.OpenExisting(m.config, m.env.DataDir())
	if err != nil {
		return err
	}
	return errors.Join(data.StoreJSON(name, v), data.Close())
}

// NoteReplace records whether the member's usual command line has --replace.
func (m *StoredMember) NoteReplace(has bool) error {
	if m.HadReplace == has && !m.ReplaceUnknown {
		return nil
	}
	m.lineage.Replace = &has
	return m.store(layout.Lineage, m.lineage)
}

// NoteStandby records that the member's cluster has had a standby.
func (m *StoredMember) NoteStandby() error {
	if m.HadStandby {
		return nil
	}
	m.HadStandby = true
	return m.store(layout.ClusterView, m.clusterView)
}

// Name returns the addresses and the ID of the member's cluster, in the format of a successor.
func (m *StoredMember) Name() string { return successorName(strings.Join(m.Members, ","), m.Cluster) }

// Credentials returns from with each certificate that the host can use, in order of preference. If
// from names files that exist, they are the only choice. Otherwise, the choices are the certificate
// of the host's previous standby and the host's admin certificate.
func (m *StoredMember) Credentials(from RemoteCluster) (choices []*RemoteCluster) {
	if _, err := from.credential(); from.CertFile != "" && !errors.Is(err, fs.ErrNotExist) {
		return []*RemoteCluster{&from}
	}
	add := func(f RemoteCluster) {
		if f.checkFiles(m.env) == nil {
			choices = append(choices, &f)
		}
	}
	if kept := m.lineage.Credential; kept != nil && from.CertFile != "" {
		from.Key = kept.Key
		add(from)
	}
	for _, c := range []*admintypes.HostCredential{m.lineage.Credential, m.host} {
		if from.host = c; c != nil {
			add(from)
		}
	}
	return choices
}

// UsesHostCertificate reports whether a result of Credentials has the host's admin certificate,
// which the member's own cluster has issued.
func (m *StoredMember) UsesHostCertificate(from *RemoteCluster) bool {
	return from.host != nil && from.host == m.host
}

// RemoveContext removes the member's client context if it has a key that from does not refer to.
func (m *StoredMember) RemoveContext(from *RemoteCluster) (err error) {
	data, err := filepath.Abs(m.config.DataDir)
	for _, dir := range hostadmin.ContextDirs(m.env, data) {
		file, _ := contexts.Load(dir) // an unreadable file has no usable context
		if c, missing := file.Get(admintypes.HexID(m.Cluster)); missing == nil && c.KeyFile != "" && c.KeyFile != from.KeyFile && c.CAFile != from.CAFile {
			_, failed := contexts.Remove(dir, c.Name)
			err = errors.Join(err, failed)
		}
	}
	return err
}

// SaveCertificates makes a result of Credentials usable by a standby, which renews files. If
// necessary, the certificates are written to the user's configuration directory.
func (m *StoredMember) SaveCertificates(from *RemoteCluster) error {
	if from.host == nil {
		return nil
	}
	data, err := filepath.Abs(m.config.DataDir)
	if err != nil {
		return err
	}
	base, err := hostadmin.ContextDir(m.env, data)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(filepath.Join(base, "holdfast"), "standby-")
	if err != nil {
		return err
	}
	return from.CopyCertificates(dir)
}
