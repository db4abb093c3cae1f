package hostcert

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"time"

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
	// Renew returns a certificate for a DER-encoded CSR, or errors.ErrUnsupported if there is no port.
	Renew(ctx context.Context, csr []byte) (pkitypes.EnrolResponse, error)
	// Learned is called with each up-to-date response from the cluster.
	Learned(t *pkitypes.Trust) error
}

// NewOwn returns a Renewer for the certificate that a program uses to connect to its cluster. issuer
// must be one of the cluster's built-in CAs. Each renewal generates a new key.
func NewOwn(s Store, issuer string, port ClientPort, env authn.Env, log *slog.Logger) *Renewer {
	k := NewFollower(s, port.Learned, env, log)
	k.port, k.issuer, k.o.NewKey = port, issuer, true
	return k
}

// NewFollower is like NewOwn for a program that has no client port. learned is called with each
// up-to-date response from the cluster and after each renewal, and may read the store. Renewals keep
// the key, so `holdfast cert agent` can safely run for the same directory.
func NewFollower(s Store, learned func(*pkitypes.Trust) error, env authn.Env, log *slog.Logger) *Renewer {
	k := NewRenewer(s, Options{}, env, log.With("certificate", filepath.Dir(s.Cert)))
	k.notify = learned
	return k
}

// NewPinned is like NewOwn, for a standby, which holds a copy of one cluster. While port responds,
// the Renewer follows no other cluster. Renewals keep the key.
func NewPinned(s Store, issuer string, port ClientPort, env authn.Env, log *slog.Logger) *Renewer {
	k := NewOwn(s, issuer, port, env, log)
	k.o.NewKey, k.pinned, k.refusalDelay = false, true, time.Minute
	return k
}

// Check makes one round of Run, for a program that notices changes in the cluster itself. It returns
// the errors that keep the files from being up to date.
func (k *Renewer) Check(ctx context.Context) error {
	if k.reconcile(ctx); k.adopted != nil {
		k.tracker.checkIn(ctx, k.store, k.log)
	}
	return cmp.Or(k.lastLogged[stepRead].err, k.lastLogged[stepRenew].err, k.refusal, k.lastLogged[stepRefresh].err)
}

// trust fetches trust data from the public ports or the client port.
func (k *Renewer) trust(ctx context.Context) (pkitypes.Trust, error) {
	if k.pinned {
		if t, ok := k.trustFromPort(ctx); ok {
			return t, nil
		}
		return k.tracker.poll(ctx)
	}
	t, err := k.tracker.poll(ctx)
	if err == nil || k.port == nil || errors.Is(err, pkitypes.ErrTakenOver) {
		return t, err
	}
	switch t, ok := k.trustFromPort(ctx); {
	case !ok:
		return t, err
	case !t.TakenOver:
		return t, nil
	}
	return k.tracker.poll(ctx)
}

// trustFromPort passes the client port's trust data to the tracker, and reports whether the data is
// up to date.
func (k *Renewer) trustFromPort(ctx context.Context) (pkitypes.Trust, bool) {
	t, err := k.port.Trust(ctx)
	if err != nil || t.Stale {
		return t, false
	}
	o, _ := k.tracker.Origin() // the file may be missing
	o.Authority = k.issuer
	if o = adminclient.Learn(o, &t, ""); len(o.Members) > 0 {
		k.tracker.keep(o)
	}
	return t, true
}

// renew renews the certificate through the public ports or the client port. The client port can
// also renew a valid certificate whose record was lost in a restore.
func (k *Renewer) renew(ctx context.Context, h *KeyPair) (*admintypes.SignAnswer, error) {
	public, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if k.o.Workload != nil {
		return k.requestWithToken(public, h, k.o.NewKey)
	}
	answer, err := k.store.renew(public, k.tracker, h, k.o.NewKey)
	publicErr := err
	if err == nil || k.port == nil || errors.Is(err, pkitypes.ErrRenewRevoked) || errors.Is(err, pkitypes.ErrKeyCompromised) || errors.Is(err, pkitypes.ErrTakenOver) {
		return answer, err
	}
	keyText, csr, err := k.store.request(k.env, h, k.o.NewKey)
	if err != nil {
		return nil, err
	}
	ctx, cancel = context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	enrolled, err := k.port.Renew(ctx, csr)
	if errors.Is(err, errors.ErrUnsupported) {
		err = publicErr
	}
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
	subject, err := certs.SubjectOf(renewed.Leaf())
	if err == nil {
		err = k.store.keepCA(roots)
	}
	if err != nil {
		return nil, err
	}
	answer = &admintypes.SignAnswer{Subject: subject.String(), Serial: renewed.Leaf().SerialNumber.Text(16), NotAfter: renewed.Leaf().NotAfter}
	return answer, k.store.install(chain, keyText)
}
