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

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/failover"
	"holdfast.dev/holdfast/internal/server/member"
)

const (
	refreshEvery = 5 * time.Minute // while nothing changes
	refreshRetry = 5 * time.Second // while disconnected, or after a failure
	adminIssuer  = "admin"
)

// keepAccess keeps the standby's certificate, the cluster's roots and the members' addresses up to
// date until ctx is canceled. keepAccess queries the cluster as soon as the copy shows a change.
func (f *Follower) keepAccess(ctx context.Context) {
	if faultinject.StaleStandbyTrust.Planted() {
		return
	}
	a := &access{env: f.o.Env}
	var outline string
	var lastRefresh, lastChange time.Time
	for failed := false; ; {
		now, err := f.dir.Fingerprint()
		// A member can act on a change later than the copy receives it, so the pause grows gradually.
		pause := min(lastRefresh.Sub(lastChange)+time.Second, refreshEvery)
		if failed || f.Status().State == admintypes.StateWaiting {
			pause = refreshRetry
		}
		if err == nil && now != outline || wait.Elapsed(lastRefresh, f.o.Env.Now()) >= pause {
			if lastRefresh = f.o.Env.Now(); now != outline || lastChange.IsZero() {
				outline, lastChange = now, lastRefresh
			}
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
			f.noteSuccessor(&a.found)
			failed = err != nil || members == nil
		}
		if !wait.For(ctx, 250*time.Millisecond) {
			return
		}
	}
}

// noteSuccessor reports a failover that the copy does not show, because the followed cluster was
// lost. The standby keeps its copy until a reseed, since the copy may have newer writes.
func (f *Follower) noteSuccessor(t *pkitypes.Trust) {
	var endpoints []string
	var problem error
	if slices.Contains(t.Ancestors, admintypes.HexID(f.followed())) {
		endpoints, problem = t.Endpoints, fmt.Errorf("to follow cluster %s, run `holdfast standby reseed`", t.Cluster)
	}
	f.mu.Lock()
	f.successor = endpoints
	f.mu.Unlock()
	f.setProblem(problemSucceeded, problem)
}

// access connects a standby to the tracker of the other host programs. It implements
// hostcert.ClientPort with the followed cluster.
type access struct {
	env   member.Env
	store hostcert.Store
	agent *hostcert.Renewer

	member *adminclient.Client // nil while the cluster is unreachable
	found  pkitypes.Trust      // the cluster that the last refresh found, which can be a successor
}

// refresh updates the files. The method returns the members' client URLs if the cluster is
// reachable.
func (a *access) refresh(ctx context.Context, from *failover.RemoteCluster) (members []string, err error) {
	a.member, a.found = nil, pkitypes.Trust{}
	status, address, unreached := from.Locate(ctx, a.env, from.Is)
	if status != nil {
		members, a.member = status.ClientURLs(), from.At(address).Client(a.env)
	}
	store := hostcert.Store{Cert: from.CertFile, Key: from.KeyFile, KeyText: from.Key, CA: from.CAFile, Origin: filepath.Join(filepath.Dir(from.CertFile), hostcert.OriginFile)}
	if err := store.CheckWritable(); err != nil {
		return members, fmt.Errorf("the standby's user must be able to write its certificate and CA files: %w", err)
	}
	if a.agent == nil || a.store != store {
		a.store, a.agent = store, hostcert.NewPinned(store, "admin", a, a.env.Authn(), a.env.Log)
	}
	if err = a.agent.Check(ctx); status != nil {
		return members, err
	}
	if a.found.Cluster == admintypes.HexID(from.Cluster) {
		return a.found.Endpoints, err
	}
	if fault.From(unreached).Kind != fault.Denied {
		return nil, nil // the follower already reports an unreachable cluster
	}
	return nil, err
}

// Trust implements hostcert.ClientPort.
func (a *access) Trust(ctx context.Context) (t pkitypes.Trust, err error) {
	if a.member == nil {
		return t, errors.ErrUnsupported
	}
	return api.OwnTrust.Call(ctx, a.member, api.None{})
}

// Learned implements hostcert.ClientPort.
func (a *access) Learned(t *pkitypes.Trust) error {
	a.found = *t
	return nil
}

// Renew implements hostcert.ClientPort. It uses the standby's admin permissions, so it also replaces
// a certificate that is not renewable. That request needs a CSR with a subject.
func (a *access) Renew(ctx context.Context, _ []byte) (r pkitypes.EnrolResponse, err error) {
	if a.member == nil {
		return r, errors.ErrUnsupported
	}
	leaf, key, err := a.store.Pair()
	if err != nil {
		return r, err
	}
	answer, err := signAdmin(ctx, a.env, a.member, &x509.CertificateRequest{RawSubject: leaf.RawSubject}, key)
	if err != nil {
		return r, err
	}
	chain, chainErr := certs.ParseCertificates([]byte(answer.Certificate))
	roots, rootsErr := certs.ParseCertificates([]byte(answer.CA))
	if err := errors.Join(chainErr, rootsErr); err != nil {
		return r, err
	}
	for _, c := range chain {
		r.Chain = append(r.Chain, c.Raw)
	}
	for _, c := range roots[1:] {
		r.Others = append(r.Others, c.Raw)
	}
	r.Root = roots[0].Raw
	return r, nil
}

// newCredential requests an admin certificate for a new key, so the result is not a renewal.
func newCredential(ctx context.Context, env member.Env, member *adminclient.Client) (*admintypes.HostCredential, error) {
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

func signAdmin(ctx context.Context, env member.Env, member *adminclient.Client, request *x509.CertificateRequest, key crypto.Signer) (*admintypes.SignAnswer, error) {
	csr, err := x509.CreateCertificateRequest(env.Rand, request, key)
	if err != nil {
		return nil, err
	}
	body := admintypes.SignBody{CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))}
	answer, err := api.Sign.At(adminIssuer).Call(ctx, member, body)
	return &answer, err
}
