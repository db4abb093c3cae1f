package node

import (
	"context"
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

// access tells package authn what the state knows of certificates, and cuts the connections of those that are revoked.
type access struct {
	env       Env
	registry  *authn.Registry
	core      *core.Core                          // nil until the state is open
	authority atomic.Pointer[authority.Authority] // of `holdfast server`, once it is open
}

func (a *access) authnEnv() authn.Env {
	return authn.Env{
		Now: a.env.Now, Rand: a.env.Rand, Log: a.env.Log, Registry: a.registry, Resolver: net.DefaultResolver, Revoked: a.revoked,
		Dismissed: a.dismissed, Accepted: a.accepted,
	}
}

// accepted notes that a client has connected with a certificate.
func (a *access) accepted(cert policy.Certificate) {
	if own := a.authority.Load(); own != nil {
		own.Usage.NoteCertificateUse(cert)
	}
}

// keepUses stores when credentials were last used. An open connection counts as a use.
func (a *access) keepUses(life *lifetime) {
	for wait.For(life.ctx, time.Minute) {
		for _, l := range a.registry.Incoming() {
			if l.Principal.Kind() == policy.Holder {
				a.accepted(l.Certificates[0])
			}
		}
		ctx, cancel := context.WithTimeout(life.ctx, 30*time.Second)
		if err := a.authority.Load().Usage.KeepUses(ctx); err != nil {
			a.env.Log.Debug("the last uses of credentials are not stored yet", "error", err)
		}
		cancel()
	}
}

// dismissed reports whether a member was removed from the cluster, as far as this one has applied.
func (a *access) dismissed(member uint64) bool {
	return a.core != nil && slices.Contains(a.core.RemovedMembers(), member)
}

// revoked is asked at every handshake that shows a certificate: one point read.
func (a *access) revoked(cert policy.Certificate) (bool, error) {
	if a.core == nil {
		return false, nil // nothing is served yet: only this member's own connections get here
	}
	return a.core.Revoked(cert)
}

// cutRevoked cuts the connections of revoked certificates. certs is nil if the whole state was replaced: then it checks every connection.
func (a *access) cutRevoked(certs []policy.Certificate) {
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
			a.env.Log.Info("cut connections of a revoked certificate", "issuer", c.Issuer, "serial", c.Serial, "connections", cut)
		}
	}
}
