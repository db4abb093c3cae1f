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

// ClientPort connects to a cluster's client port with the program's own certificate. The client
// port is the fallback for hosts that cannot reach the public ports, and for directories that
// predate renew.yaml.
type ClientPort interface {
	// Trust returns the same trust data as the public ports.
	Trust(ctx context.Context) (pkitypes.Trust, error)
	// Renew returns a certificate for a DER-encoded CSR.
	Renew(ctx context.Context, csr []byte) (pkitypes.EnrolResponse, error)
	// Learned is called with each up-to-date response from the cluster.
	Learned(t *pkitypes.Trust) error
}

// NewOwn returns an Agent for the certificate that a program uses to connect to its cluster. issuer
// must be one of the cluster's built-in CAs. Each renewal generates a new key.
func NewOwn(s Store, issuer string, port ClientPort, env authn.Env, log *slog.Logger) *Agent {
	a := &Agent{env: env, log: log, metrics: newMetrics()}
	k := a.newKeeper(Certificate{Dir: filepath.Dir(s.Cert), NewKey: true}, s)
	k.port, k.issuer = port, issuer
	return a
}

// trust fetches trust data from the public ports, and falls back to the client port.
func (k *keeper) trust(ctx context.Context) (pkitypes.Trust, error) {
	t, err := k.tracker.Poll(ctx)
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
		return k.tracker.Poll(ctx)
	}
	return t, nil
}

// renew renews the certificate through the public ports or the client port. The client port can
// also renew a valid certificate whose record was lost in a restore.
func (k *keeper) renew(ctx context.Context, h *keyPair) (*admintypes.SignAnswer, error) {
	public, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	answer, err := k.store.renew(public, k.tracker, h, k.NewKey)
	if err == nil || k.port == nil || errors.Is(err, pkitypes.ErrRenewRevoked) || errors.Is(err, pkitypes.ErrKeyCompromised) || errors.Is(err, pkitypes.ErrTakenOver) {
		return answer, err
	}
	keyText, csr, err := k.store.request(k.agent.env, h, k.NewKey)
	if err != nil {
		return nil, err
	}
	ctx, cancel = context.WithTimeout(ctx, requestTimeout)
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
	return answer, k.store.install(chain, keyText)
}
