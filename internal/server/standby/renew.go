package standby

import (
	"context"
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/clients/certagent"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/node"
)

const (
	refreshEvery = 5 * time.Minute // while nothing changes
	refreshRetry = 5 * time.Second // while disconnected, or after a failure
	renewRetry   = time.Minute     // after a rejection, since each creates an audit event
	adminIssuer  = "ca/authorities/admin"
)

// keepAccess keeps the standby's certificate, the cluster's roots and the members' addresses up to
// date until ctx is canceled. keepAccess queries the cluster as soon as the copy shows a change.
func (f *Follower) keepAccess(ctx context.Context) {
	if faultinject.StaleStandbyTrust.Planted() {
		return
	}
	a := &access{env: f.o.Env}
	var outline string
	var lastRefresh time.Time
	for failed := false; ; {
		now, err := f.dir.Fingerprint()
		pause := refreshEvery
		if failed || f.Status().State == StateWaiting {
			pause = refreshRetry
		}
		if err == nil && now != outline || time.Since(lastRefresh) >= pause {
			outline, lastRefresh = now, time.Now()
			from := f.dir.From()
			members, err := a.refresh(ctx, &from)
			err = errors.Join(err, f.dir.KeepKey())
			if len(members) > 0 && !slices.Equal(members, from.Members) {
				err = errors.Join(err, f.dir.KeepMembers(members))
			}
			if ctx.Err() != nil {
				return
			}
			f.setProblem(problemAccess, err)
			failed = err != nil || members == nil
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(250 * time.Millisecond):
		}
	}
}

// access maintains the certificate files that a standby uses to connect to its cluster, as
// `holdfast cert agent` does for other programs.
type access struct {
	env     node.Env
	tracker *certagent.Tracker // used only for check-ins; changes are detected in the copy

	refused *x509.Certificate // certificate whose renewal was rejected
	refusal error
	retryAt time.Time // time of the next attempt
}

func (a *access) authn() authn.Env {
	return authn.Env{Now: a.env.Now, Rand: a.env.Rand, Log: a.env.Log}
}

// refresh updates the files. The method returns the members' client URLs if the cluster is
// reachable.
func (a *access) refresh(ctx context.Context, from *node.RemoteCluster) (members []string, err error) {
	status, address, err := from.Locate(ctx, a.env, from.Is)
	if status != nil {
		members = status.ClientURLs()
	} else if fault.From(err).Kind != fault.Denied {
		return nil, nil // the follower already reports an unreachable cluster
	}
	store := certagent.Store{Cert: from.CertFile, Key: from.KeyFile, KeyText: from.Key, CA: from.CAFile, Origin: filepath.Join(filepath.Dir(from.CertFile), certagent.OriginFile)}
	if err := store.CheckWritable(); err != nil {
		return members, fmt.Errorf("the standby's user must be able to write its certificate and CA files: %w", err)
	}
	leaf, key, err := store.Pair()
	if err != nil {
		return members, err
	}
	var member *adminclient.Client
	var replaced bool
	if status != nil {
		member = from.At(address).Client(a.env)
		replaced, err = adopt(ctx, member, store, leaf)
	} else { // the standby was down during a rotation, or its certificate has expired
		replaced, err = store.Refresh(ctx, a.authn())
	}
	if a.tracker == nil {
		a.tracker = certagent.NewTracker(a.authn(), store.Origin)
	}
	defer a.tracker.CheckIn(ctx, store, a.env.Log)
	now := a.env.Now()
	if err != nil || !replaced && now.Before(leaf.NotBefore.Add(leaf.NotAfter.Sub(leaf.NotBefore)*2/3)) {
		return members, err
	}
	if leaf.Equal(a.refused) && now.Before(a.retryAt) {
		return members, a.refusal
	}
	answer, err := store.Renew(ctx, a.authn(), false)
	if err != nil && member != nil && !errors.Is(err, pkitypes.ErrRenewRevoked) {
		answer, err = reissue(ctx, a.env, member, store, leaf, key)
	}
	if err != nil {
		if fault.From(err).Kind == fault.Denied {
			a.refused, a.refusal, a.retryAt = leaf, err, now.Add(renewRetry)
		}
		return members, err
	}
	a.env.Log.Info("renewed the certificate for the followed cluster", "file", from.CertFile, "until", answer.NotAfter.UTC().Format(time.RFC3339))
	return members, nil
}

// adopt stores the roots received from a member, and reports whether the issuer of leaf was
// rotated.
func adopt(ctx context.Context, member *adminclient.Client, store certagent.Store, leaf *x509.Certificate) (replaced bool, err error) {
	var info pkitypes.Info
	if err := member.Call(ctx, adminIssuer, nil, &info); err != nil {
		return false, err
	}
	chain, err := certs.ParseCertificates([]byte(info.Chain))
	if err != nil {
		return false, err
	}
	return leaf.CheckSignatureFrom(chain[0]) != nil, store.Adopt(&info)
}

// reissue requests a certificate on a client port, using admin permissions. The function is the
// fallback for standbys that cannot reach a public port or whose certificate is not renewable.
func reissue(ctx context.Context, env node.Env, member *adminclient.Client, store certagent.Store, leaf *x509.Certificate, key crypto.Signer) (*admintypes.SignAnswer, error) {
	answer, err := signAdmin(ctx, env, member, &x509.CertificateRequest{RawSubject: leaf.RawSubject}, key)
	if err != nil {
		return nil, err
	}
	return answer, store.Put([]byte(answer.Certificate))
}

// newCredential requests an admin certificate for a new key, so the result is not a renewal.
func newCredential(ctx context.Context, env node.Env, member *adminclient.Client) (*admintypes.HostCredential, error) {
	key, err := certs.GenerateKey(env.Rand)
	if err != nil {
		return nil, err
	}
	answer, err := signAdmin(ctx, env, member, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "standby"}}, key)
	if err != nil {
		return nil, err
	}
	text, err := certs.EncodeKey(key)
	return &admintypes.HostCredential{CA: answer.CA, Cert: answer.Certificate, Key: string(text)}, err
}

func signAdmin(ctx context.Context, env node.Env, member *adminclient.Client, request *x509.CertificateRequest, key crypto.Signer) (*admintypes.SignAnswer, error) {
	csr, err := x509.CreateCertificateRequest(env.Rand, request, key)
	if err != nil {
		return nil, err
	}
	answer := new(admintypes.SignAnswer)
	body := admintypes.SignBody{CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))}
	return answer, member.Call(ctx, adminIssuer+"/sign", body, answer)
}
