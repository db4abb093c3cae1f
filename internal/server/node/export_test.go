package node

import (
	"context"
	"crypto/x509"
	"net/http"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/bootstrap"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/memberkeys"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// IssueForTest issues a certificate of the cluster's authority for a new key.
func (n *Node) IssueForTest(ctx context.Context, r certs.Request) (authn.Pair, error) {
	key, err := certs.GenerateKey(n.Env.Rand)
	if err != nil {
		return authn.Pair{}, err
	}
	r.Key = key.Public()
	chain, err := n.pki.Authority.MemberCertificates.Issue(ctx, member.Self, r)
	return authn.Pair{Chain: chain, Key: key}, err
}

// PublicHandlerForTest returns the handler of the public port.
func (n *Node) PublicHandlerForTest() http.Handler { return n.admin.PublicHandler() }

// RevokeForTest commits the row that revokes cert.
func (n *Node) RevokeForTest(ctx context.Context, cert policy.Certificate) error {
	_, err := n.Core.Put(ctx, member.Self, &state.Put{Space: mvcc.SpaceCA, Key: state.RevokedKey(cert), Value: []byte(`{"at":"2026-01-01T00:00:00Z"}`)})
	return err
}

// CloseRecordForTest ends the audit record under a running member, which then cannot write it.
func (n *Node) CloseRecordForTest() error { return n.Record.Close() }

// DataForTest returns the member's data directory.
func (n *Node) DataForTest() *datadir.Dir { return n.Data }

// SlotsForTest counts the slots of the keyring.
func (n *Node) SlotsForTest() int { return len(n.Data.Ring().Slots()) }

// ClaimForTest sends a join request with a token.
func (n *Node) ClaimForTest(ctx context.Context, token string) error {
	key, err := certs.GenerateKey(n.Env.Rand)
	if err != nil {
		return err
	}
	csr, err := x509.CreateCertificateRequest(n.Env.Rand, &x509.CertificateRequest{}, key)
	if err != nil {
		return err
	}
	_, err = n.pki.Authority.Joining.Admit(ctx, pkitypes.JoinRequest{
		Token: token, Name: "x", PeerURLs: []string{"https://127.0.0.1:1"}, PeerCSR: csr, ServeCSR: csr,
	})
	return err
}

// RowsForTest counts the rows of the authority below a prefix.
func (n *Node) RowsForTest(ctx context.Context, prefix string) int {
	page, err := n.Core.Range(ctx, member.Self, core.RangeRequest{Space: mvcc.SpaceCA, Query: mvcc.Query{Span: storage.Span{Start: []byte(prefix), End: append([]byte(prefix), 0xff)}}})
	if err != nil {
		return -1
	}
	return len(page.KVs)
}

// EnrolForTest requests a certificate as an edge does, for the holder of cert.
func (n *Node) EnrolForTest(ctx context.Context, cert policy.Certificate, r authority.SignRequest) (*authority.Signed, error) {
	return n.Authority.Signing.Enrol(ctx, policy.NewHolder("somebody", cert, policy.RoleNone, false), r)
}

// LoseKeyForTest gets a peer certificate and does not store it, as a member that is killed at that
// moment. Unlike a renewal, it holds the pin last, so that the periodic check cannot release it.
func (n *Node) LoseKeyForTest(ctx context.Context) error {
	r := certs.Request{Profile: certs.PeerProfile, CommonName: n.Config.Name, Hosts: bootstrap.Hosts(n.Config), Cluster: n.ClusterID(), Member: n.MemberID()}
	if _, err := n.IssueForTest(ctx, r); err != nil {
		return err
	}
	return n.Authority.MemberCertificates.HoldPin(ctx, n.pki.Current().Peer.Chain[0])
}

// HasRootKeyForTest reports whether this member has the key of the root that signs.
func (n *Node) HasRootKeyForTest() bool {
	_, ok, err := n.pki.RootKey()
	return ok && err == nil
}

// SecretsForTest returns the cluster secrets that this member has.
func (n *Node) SecretsForTest() []byte { return n.pki.Secret.Keys() }

// OpenedForTest counts the sealed secrets of the state, and those that keys open.
func (n *Node) OpenedForTest(ctx context.Context, keys []byte) (sealed, opened int, err error) {
	boxes, err := seal.NewBoxes(keys)
	if err != nil {
		return 0, 0, err
	}
	p := &probe{keys: boxes}
	_, err = n.Authority.SharedSecrets.Reseal(ctx, p, memberkeys.SealedRows())
	return p.sealed, p.opened, err
}

// probe changes nothing.
type probe struct {
	keys           *seal.Boxes
	sealed, opened int
}

func (p *probe) Reseal(purpose, place string, sealed []byte) ([]byte, bool, error) {
	p.sealed++
	if _, err := p.keys.Open(purpose, place, sealed); err == nil {
		p.opened++
	}
	return sealed, false, nil
}

// CallForTest calls a method of another member.
func (n *Node) CallForTest(ctx context.Context, to *Node, method string) error {
	_, err := n.Replica.Call(ctx, to.MemberID(), method, nil)
	return err
}
