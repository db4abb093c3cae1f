package hostcert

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
	"holdfast.dev/holdfast/internal/testutil/publicport"
)

// clientPort is a ClientPort that enrolls again with an admin's permission.
type clientPort struct {
	c        *publicport.Cluster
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
	return enroll(p.c, csr), nil
}

// enroll issues the certificate of a KMS plugin.
func enroll(c *publicport.Cluster, csr []byte) pkitypes.EnrolResponse {
	c.T.Helper()
	request, err := certs.ParseRequest(csr)
	check(c.T, err)
	chain, err := c.CA.MemberCertificates.Issue(c.T.Context(), publicport.Admin(), certs.Request{Profile: certs.KMSProfile, CommonName: "cp", Key: request.PublicKey})
	check(c.T, err)
	return pkitypes.EnrolResponse{Chain: [][]byte{chain[0].Raw, chain[1].Raw}, Root: c.CA.ClusterIssuers.Root().Raw}
}

// identity writes the directory of a KMS plugin, and returns its keeper.
func identity(c *publicport.Cluster) (*Renewer, *clientPort) {
	c.T.Helper()
	dir, port := c.T.TempDir(), &clientPort{c: c}
	key, err := certs.GenerateKey(rand.Reader)
	check(c.T, err)
	csr, err := certs.NewLeafRequest(certs.Source{Now: c.Now(), Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: "cp"}}, nil)
	check(c.T, err)
	answer := enroll(c, csr)
	chain, roots, err := answer.PEM()
	check(c.T, err)
	keyText, err := certs.EncodeKey(key)
	check(c.T, err)
	issuer, err := c.CA.Directory.Lookup(c.T.Context(), "kms")
	check(c.T, err)
	pair := filepath.Join(dir, "identity.pem")
	s := Store{Cert: pair, Key: pair, CA: filepath.Join(dir, CAFile), Origin: filepath.Join(dir, OriginFile)}
	check(c.T, errors.Join(
		os.WriteFile(pair, append(chain, keyText...), 0o600), os.WriteFile(s.CA, roots, 0o600),
		writeOrigin(s.Origin, *c.CA.Describer.Origin(issuer)),
	))
	return NewOwn(s, "kms", port, c.Env(), slog.New(slog.DiscardHandler)), port
}

// TestOwnCertificateIsRenewed: a KMS identity gets a new key in the same file, at whichever port can
// renew it. A failure leaves the file alone.
func TestOwnCertificateIsRenewed(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	for name, test := range map[string]struct {
		after        time.Duration
		mishap       func(*publicport.Cluster, *Renewer, *clientPort)
		renewed      bool
		atClientPort int
	}{
		"revoked": {after: 25 * day, mishap: func(c *publicport.Cluster, _ *Renewer, _ *clientPort) {
			_, err := c.CA.Revoker.Revoke(c.T.Context(), publicport.Admin(), authority.RevokeRequest{Authority: "kms", CommonName: "cp"})
			check(c.T, err)
		}},
		"no port answers": {after: 25 * day, mishap: func(c *publicport.Cluster, _ *Renewer, p *clientPort) { c.Away.Store(true); p.away = true }},
		"too early":       {after: 10 * day},
		"due":             {after: 25 * day, renewed: true},
		"expired":         {after: 35 * day, renewed: true},
		"no public port":  {after: 25 * day, renewed: true, atClientPort: 1, mishap: func(c *publicport.Cluster, _ *Renewer, _ *clientPort) { c.Away.Store(true) }},
		"no renew.yaml":   {after: 25 * day, renewed: true, atClientPort: 1, mishap: func(c *publicport.Cluster, k *Renewer, _ *clientPort) { check(c.T, os.Remove(k.store.Origin)) }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := publicport.Start(t)
			k, port := identity(c)
			before, err := k.store.Load()
			check(t, err)
			if c.Advance(test.after); test.mishap != nil {
				test.mishap(c, k, port)
			}
			k.reconcile(t.Context())
			after, err := k.store.Load()
			check(t, err)
			newKey := certs.KeyDigest(after.Leaf()) != certs.KeyDigest(before.Leaf())
			if renewed := !after.Leaf().Equal(before.Leaf()); renewed != test.renewed || newKey != test.renewed || port.renewals != test.atClientPort {
				t.Errorf("renewed %t, new key %t, %d renewals at the client port; %v", renewed, newKey, port.renewals, k.lastLogged)
			}
			if info, err := os.Stat(k.store.Key); err != nil || info.Mode().Perm() != 0o600 {
				t.Errorf("the key's file: %v, %v", info, err)
			}
		})
	}
}
