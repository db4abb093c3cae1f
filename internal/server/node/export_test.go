package node

import (
	"context"
	"crypto/x509"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// IssueForTest issues a certificate of the cluster's authority for a new key.
func (n *Node) IssueForTest(ctx context.Context, r certs.Request) (authn.Pair, error) {
	key, err := certs.GenerateKey(n.env.Rand)
	if err != nil {
		return authn.Pair{}, err
	}
	r.Key = key.Public()
	chain, err := n.pki.authority.MemberCertificates.Issue(ctx, system, r)
	return authn.Pair{Chain: chain, Key: key}, err
}

// PublicHandlerForTest returns the handler of the public port.
func (n *Node) PublicHandlerForTest() http.Handler { return n.admin.PublicHandler() }

// RevokeForTest commits the row that revokes cert.
func (n *Node) RevokeForTest(ctx context.Context, cert policy.Certificate) error {
	_, err := n.core.Put(ctx, system, &state.Put{Space: mvcc.SpaceCA, Key: state.RevokedKey(cert), Value: []byte(`{"at":"2026-01-01T00:00:00Z"}`)})
	return err
}

// CloseRecordForTest ends the audit record under a running member, which then cannot write it.
func (n *Node) CloseRecordForTest() error { return n.record.Close() }

// DataForTest returns the member's data directory.
func (n *Node) DataForTest() *datadir.Dir { return n.data }

// SlotsForTest counts the slots of the keyring.
func (n *Node) SlotsForTest() int { return len(n.data.Ring().Slots()) }

// ClaimForTest sends a join request with a token.
func (n *Node) ClaimForTest(ctx context.Context, token string) error {
	key, err := certs.GenerateKey(n.env.Rand)
	if err != nil {
		return err
	}
	csr, err := x509.CreateCertificateRequest(n.env.Rand, &x509.CertificateRequest{}, key)
	if err != nil {
		return err
	}
	_, err = n.pki.authority.Joining.Admit(ctx, pkitypes.JoinRequest{
		Token: token, Name: "x", PeerURLs: []string{"https://127.0.0.1:1"}, PeerCSR: csr, ServeCSR: csr,
	})
	return err
}

// RowsForTest counts the rows of the authority below a prefix.
func (n *Node) RowsForTest(ctx context.Context, prefix string) int {
	page, err := n.core.Range(ctx, system, core.RangeRequest{Space: mvcc.SpaceCA, Query: mvcc.Query{Span: storage.Span{Start: []byte(prefix), End: append([]byte(prefix), 0xff)}}})
	if err != nil {
		return -1
	}
	return len(page.KVs)
}

// EnrolForTest requests a certificate as an edge does, for the holder of cert.
func (n *Node) EnrolForTest(ctx context.Context, cert policy.Certificate, r authority.SignRequest) (*authority.Signed, error) {
	return n.authority.Signing.Enrol(ctx, policy.NewHolder("somebody", cert, policy.RoleNone, false), r)
}

// RowsForTest counts the rows that the copy of a standby has in storage.
func (s *Standby) RowsForTest() (n int, err error) {
	it, err := s.engine.NewIter(storage.Span{Start: []byte{0}})
	if err != nil {
		return 0, err
	}
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	return n, it.Close()
}

// LoseKeyForTest gets a peer certificate and does not store it, as a member that is killed at that moment.
func (n *Node) LoseKeyForTest(ctx context.Context) error {
	// Like a real renewal, this must not overlap with the periodic check, which releases the held pin.
	for n.renewal.busy.Swap(true) {
		if !wait.For(ctx, time.Millisecond) {
			return ctx.Err()
		}
	}
	defer n.renewal.busy.Store(false)
	_, err := n.renewal.issue(ctx, certs.PeerProfile)
	return err
}

// HasRootKeyForTest reports whether this member has the key of the root that signs.
func (n *Node) HasRootKeyForTest() bool {
	_, ok, err := n.pki.rootKey()
	return ok && err == nil
}

// SecretsForTest returns the cluster secrets that this member has.
func (n *Node) SecretsForTest() []byte { return n.pki.secret.Keys() }

// OpenedForTest counts the sealed secrets of the state, and those that keys open.
func (n *Node) OpenedForTest(ctx context.Context, keys []byte) (sealed, opened int, err error) {
	boxes, err := seal.NewBoxes(keys)
	if err != nil {
		return 0, 0, err
	}
	p := &probe{keys: boxes}
	_, err = n.authority.SharedSecrets.Reseal(ctx, p, sealedRows())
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
	_, err := n.replica.Call(ctx, to.disk.store.Member(), method, nil)
	return err
}
