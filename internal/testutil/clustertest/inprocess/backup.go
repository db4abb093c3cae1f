package inprocess

import (
	"net/http"
	"os"
	"path/filepath"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// RecoveryCode creates the recovery code of a cluster's backups.
func (m *Member) RecoveryCode() *seal.Secret {
	m.T.Helper()
	answer := Call(m.T, m, api.BackupCode.Create, api.None{})
	secret := seal.NewSecret([]byte(answer.Code))
	return &secret
}

// Backup writes a backup of the cluster to a file, and returns its path.
func (m *Member) Backup() string {
	m.T.Helper()
	status, data := m.AdminAnswer(http.MethodGet, "backup", "")
	if status != http.StatusOK {
		m.T.Fatalf("no backup: %d %s", status, data)
	}
	file := filepath.Join(m.T.TempDir(), "cluster.backup")
	testkit.Check(m.T, os.WriteFile(file, data, 0o600))
	return file
}

// Restore creates this member's directory from a backup.
func (m *Member) Restore(o restore.Options) *rebuild.Restored {
	m.T.Helper()
	r, err := m.TryRestore(o)
	testkit.Check(m.T, err)
	return r
}

// TryRestore is like Restore, but returns the error.
func (m *Member) TryRestore(o restore.Options) (*rebuild.Restored, error) {
	m.T.Helper()
	o.Getenv = func(string) string { return "" }
	from, err := restore.Find(m.T.Context(), o)
	if err != nil {
		return nil, err
	}
	return rebuild.Restore(m.T.Context(), m.Config, m.Env, from, nil)
}

// AsFollowed returns the endpoints and the certificate with which a standby follows m.
func (m *Member) AsFollowed() *failover.RemoteCluster {
	files := m.Outbound()
	return &failover.RemoteCluster{Endpoints: m.Config.Listen.Client.Strings(), CAFile: files.CAFile, CertFile: files.CertFile, KeyFile: files.KeyFile}
}
