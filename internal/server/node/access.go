package node

import (
	"context"
	"crypto/x509"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// access gives package authn the certificate status from the replicated state, and closes
// connections that use revoked certificates.
type access struct {
	env       Env
	registry  *authn.Registry
	core      *core.Core                          // nil until the state is open
	authority atomic.Pointer[authority.Authority] // set once it is open; `holdfast server` only
}

func (a *access) authnEnv() authn.Env {
	return authn.Env{
		Now: a.env.Now, Rand: a.env.Rand, Log: a.env.Log, Registry: a.registry, Resolver: net.DefaultResolver, Revoked: a.revoked,
		Removed: a.dismissed, Accepted: a.accepted,
	}
}

// accepted records that a client has connected with cert.
func (a *access) accepted(cert policy.Certificate, leaf *x509.Certificate) {
	if own := a.authority.Load(); own != nil {
		own.Usage.NoteCertificateUse(cert)
		own.Unrecorded.Note(cert, leaf)
	}
}

// recordUnknown records the certificates that clients have presented and that have no record.
func (a *access) recordUnknown(ctx context.Context) {
	if err := a.authority.Load().Unrecorded.Record(ctx); err != nil {
		a.env.Log.Debug("failed to record a certificate that was issued elsewhere; retrying", "error", err)
	}
}

// storeLastUses periodically stores the last-use time of credentials. An open connection counts as
// a use.
func (a *access) storeLastUses(life *lifetime) {
	for wait.For(life.ctx, time.Minute) {
		for _, l := range a.registry.Incoming() {
			if l.Principal.Kind() == policy.Holder {
				a.authority.Load().Usage.NoteCertificateUse(l.Certificates[0])
			}
		}
		ctx, cancel := context.WithTimeout(life.ctx, 30*time.Second)
		if err := a.authority.Load().Usage.Flush(ctx); err != nil {
			a.env.Log.Debug("failed to store the last-use times of credentials", "error", err)
		}
		cancel()
	}
}

// dismissed reports whether the local state shows that member was removed from the cluster.
func (a *access) dismissed(member uint64) bool {
	return a.core != nil && slices.Contains(a.core.RemovedMembers(), member)
}

// revoked reports whether cert is revoked. The method is called for every handshake that presents a
// certificate, and costs one point read.
func (a *access) revoked(cert policy.Certificate) (bool, error) {
	if a.core == nil {
		return false, nil // not serving yet, so only outbound connections get here
	}
	return a.core.Revoked(cert)
}

// closeRevoked closes the connections that use the given revoked certificates. If certs is nil, the
// entire state was replaced and every connection is checked.
func (a *access) closeRevoked(certs []policy.Certificate) {
	if certs == nil {
		a.registry.CutAll(func(l authn.Live) bool {
			return slices.ContainsFunc(l.Certificates, func(c policy.Certificate) bool {
				revoked, err := a.core.Revoked(c)
				return revoked || err != nil
			})
		})
		return
	}
	for _, c := range certs {
		if cut := a.registry.Cut(c); cut > 0 {
			a.env.Log.Info("closed connections that used a revoked certificate", "issuer", c.Issuer, "serial", c.Serial, "connections", cut)
		}
	}
}
