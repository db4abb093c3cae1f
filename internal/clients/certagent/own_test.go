package certagent

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

// clientPort is a ClientPort that enrolls again with an admin's permission.
type clientPort struct {
	c        *cluster
	away     bool
	renewals int
}

var errAway = errors.New("connection refused")

func (p *clientPort) Trust(context.Context) (pkitypes.Trust, error) {
	return pkitypes.Trust{}, errAway
}
func (p *clientPort) Learned(*pkitypes.Trust) error { return nil }

func (p *clientPort) Renew(_ context.Context, csr []byte) (pkitypes.EnrolResponse, error) {
	if p.away {
		return pkitypes.EnrolResponse{}, errAway
	}
	p.renewals++
	return p.c.enroll(csr), nil
}

// enroll issues the certificate of a KMS plugin.
func (c *cluster) enroll(csr []byte) pkitypes.EnrolResponse {
	c.t.Helper()
	request, err := certs.ParseRequest(csr)
	check(c.t, err)
	chain, err := c.own.MemberCertificates.Issue(c.t.Context(), admin(), certs.Request{Profile: certs.KMSProfile, CommonName: "cp", Key: request.PublicKey})
	check(c.t, err)
	return pkitypes.EnrolResponse{Chain: [][]byte{chain[0].Raw, chain[1].Raw}, Root: c.own.ClusterIssuers.Root().Raw}
}

// identity writes the directory of a KMS plugin, and returns its keeper.
func (c *cluster) identity() (*keeper, *clientPort) {
	c.t.Helper()
	dir, port := c.t.TempDir(), &clientPort{c: c}
	key, err := certs.GenerateKey(rand.Reader)
	check(c.t, err)
	csr, err := certs.NewLeafRequest(certs.Source{Now: c.clock(), Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: "cp"}}, nil)
	check(c.t, err)
	answer := c.enroll(csr)
	chain, roots, err := answer.PEM()
	check(c.t, err)
	keyText, err := certs.EncodeKey(key)
	check(c.t, err)
	issuer, err := c.own.Directory.Lookup(c.t.Context(), "kms")
	check(c.t, err)
	pair := filepath.Join(dir, "identity.pem")
	s := Store{Cert: pair, Key: pair, CA: filepath.Join(dir, CAFile), Origin: filepath.Join(dir, OriginFile)}
	check(c.t, errors.Join(
		os.WriteFile(pair, append(chain, keyText...), 0o600), os.WriteFile(s.CA, roots, 0o600),
		writeOrigin(s.Origin, *c.own.Describer.Origin(issuer)),
	))
	return NewOwn(s, "kms", port, c.env(), slog.New(slog.DiscardHandler)).keepers[0], port
}

// TestOwnCertificateIsRenewed: a KMS identity gets a new key in the same file, at whichever port can
// renew it. A failure leaves the file alone.
func TestOwnCertificateIsRenewed(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, test := range map[string]struct {
		after        time.Duration
		mishap       func(*cluster, *keeper, *clientPort)
		renewed      bool
		atClientPort int
	}{
		"revoked": {after: 25 * day, mishap: func(c *cluster, _ *keeper, _ *clientPort) {
			_, err := c.own.Revoker.Revoke(c.t.Context(), admin(), authority.RevokeRequest{Authority: "kms", CommonName: "cp"})
			check(c.t, err)
		}},
		"no port answers": {after: 25 * day, mishap: func(c *cluster, _ *keeper, p *clientPort) { c.away.Store(true); p.away = true }},
		"too early":       {after: 10 * day},
		"due":             {after: 25 * day, renewed: true},
		"expired":         {after: 35 * day, renewed: true},
		"no public port":  {after: 25 * day, renewed: true, atClientPort: 1, mishap: func(c *cluster, _ *keeper, _ *clientPort) { c.away.Store(true) }},
		"no renew.yaml":   {after: 25 * day, renewed: true, atClientPort: 1, mishap: func(c *cluster, k *keeper, _ *clientPort) { check(c.t, os.Remove(k.store.Origin)) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t)
			k, port := c.identity()
			before, err := k.store.loadPair()
			check(t, err)
			if c.pass(test.after); test.mishap != nil {
				test.mishap(c, k, port)
			}
			k.reconcile(t.Context())
			after, err := k.store.loadPair()
			check(t, err)
			newKey := certs.KeyDigest(after.leaf()) != certs.KeyDigest(before.leaf())
			if renewed := !after.leaf().Equal(before.leaf()); renewed != test.renewed || newKey != test.renewed || port.renewals != test.atClientPort {
				t.Errorf("renewed %t, new key %t, %d renewals at the client port; %v", renewed, newKey, port.renewals, k.lastLogged)
			}
			if info, err := os.Stat(k.store.Key); err != nil || info.Mode().Perm() != 0o600 {
				t.Errorf("the key's file: %v, %v", info, err)
			}
		})
	}
}
