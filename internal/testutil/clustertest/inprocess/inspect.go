package inprocess

import (
	"context"
	"crypto/x509"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// AuditLog reads the audit log of a stopped member.
func (m *Member) AuditLog() (events []audit.Event) {
	m.T.Helper()
	d, err := datadir.OpenExisting(m.Config, m.Env.DataDir())
	testkit.Check(m.T, err)
	_, err = d.ReadAudit(func(e audit.Event) error { events = append(events, e); return nil })
	testkit.Check(m.T, err)
	testkit.Check(m.T, d.Close())
	return events
}

// ChangesDisk reports whether an operation can change what is there after a power cut.
func ChangesDisk(k errorfs.OpKind) bool {
	switch k {
	case errorfs.OpFileSync, errorfs.OpFileSyncData, errorfs.OpFileSyncTo, errorfs.OpRename, errorfs.OpRemove, errorfs.OpRemoveAll, errorfs.OpCreate:
		return true
	}
	return false
}

// Issue issues a certificate of the cluster's authority for a new key.
func (m *Member) Issue(ctx context.Context, r certs.Request) (authn.Pair, error) {
	key, err := certs.GenerateKey(m.Node.Env.Rand)
	if err != nil {
		return authn.Pair{}, err
	}
	r.Key = key.Public()
	chain, err := m.Node.Authority.MemberCertificates.Issue(ctx, member.Self, r)
	return authn.Pair{Chain: chain, Key: key}, err
}

// ClaimToken sends a join request with a token.
func (m *Member) ClaimToken(ctx context.Context, token string) error {
	key, err := certs.GenerateKey(m.Node.Env.Rand)
	if err != nil {
		return err
	}
	csr, err := x509.CreateCertificateRequest(m.Node.Env.Rand, &x509.CertificateRequest{}, key)
	if err != nil {
		return err
	}
	_, err = m.Node.Authority.Joining.Admit(ctx, pkitypes.JoinRequest{
		Token: token, Name: "x", PeerURLs: []string{"https://127.0.0.1:1"}, PeerCSR: csr, ServeCSR: csr,
	})
	return err
}

// CARows counts the rows of the authority below a prefix.
func (m *Member) CARows(ctx context.Context, prefix string) int {
	page, err := m.Node.Core.Range(ctx, member.Self, core.RangeRequest{Space: mvcc.SpaceCA, Query: mvcc.Query{Span: storage.Span{Start: []byte(prefix), End: append([]byte(prefix), 0xff)}}})
	if err != nil {
		return -1
	}
	return len(page.KVs)
}
