package certagent

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// ClientPort reaches a cluster with a program's own certificate. It serves hosts that cannot reach the
// public ports, and directories from before renew.yaml.
type ClientPort interface {
	// Trust returns what the public ports would answer.
	Trust(ctx context.Context) (pkitypes.Trust, error)
	// Renew returns a certificate for a CSR, which is DER.
	Renew(ctx context.Context, csr []byte) (pkitypes.EnrolAnswer, error)
	// Learned is called with each current answer of the cluster.
	Learned(t *pkitypes.Trust) error
}

// NewOwn returns an agent for the certificate with which a program reaches its cluster. issuer is
// one of the cluster's own. Each renewal creates a new key.
func NewOwn(s Store, issuer string, port ClientPort, env authn.Env, log *slog.Logger) *Agent {
	a := &Agent{env: env, log: log, metrics: newMetrics()}
	k := a.newKeeper(Certificate{Dir: filepath.Dir(s.Cert), NewKey: true}, s)
	k.port, k.issuer = port, issuer
	return a
}

// trust asks the public ports, and then the client port.
func (k *keeper) trust(ctx context.Context) (pkitypes.Trust, error) {
	t, err := k.tracker.Look(ctx)
	if err == nil || k.port == nil || errors.Is(err, pkitypes.ErrTakenOver) {
		return t, err
	}
	t, other := k.port.Trust(ctx)
	if other != nil || t.Stale {
		return t, err
	}
	o, _ := k.tracker.Origin() // the file may be missing
	o.Authority = k.issuer
	if o = adminclient.Learn(o, &t, ""); len(o.Members) > 0 {
		k.tracker.keep(o)
	}
	if t.TakenOver {
		return k.tracker.Look(ctx)
	}
	return t, nil
}

// renew renews the certificate at the public ports, or at the client port. That port also renews a
// valid certificate whose record a restore has lost.
func (k *keeper) renew(ctx context.Context, h *held) (*admintypes.SignAnswer, error) {
	public, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	answer, err := k.store.renew(public, k.tracker, h, k.NewKey)
	if err == nil || k.port == nil || errors.Is(err, pkitypes.ErrRenewRevoked) || errors.Is(err, pkitypes.ErrKeyCompromised) || errors.Is(err, pkitypes.ErrTakenOver) {
		return answer, err
	}
	keyText, csr, err := k.store.request(k.agent.env, h, k.NewKey)
	if err != nil {
		return nil, err
	}
	ctx, cancel = context.WithTimeout(ctx, askLimit)
	defer cancel()
	enrolled, err := k.port.Renew(ctx, csr)
	if err != nil {
		return nil, err
	}
	chain, roots, err := enrolled.PEM()
	if err != nil {
		return nil, err
	}
	renewed, err := parse(chain, keyText)
	if err != nil {
		return nil, err
	}
	subject, err := certs.SubjectOf(renewed.leaf())
	if err == nil {
		err = k.store.keepCA(roots)
	}
	if err != nil {
		return nil, err
	}
	answer = &admintypes.SignAnswer{Subject: subject.String(), Serial: renewed.leaf().SerialNumber.Text(16), NotAfter: renewed.leaf().NotAfter}
	return answer, k.store.keep(chain, keyText)
}
