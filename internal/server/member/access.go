package member

import (
	"crypto/x509"
	"net"
	"slices"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
)

// AuthnEnv gives package authn the status of certificates from the replicated state.
func (m *Member) AuthnEnv() authn.Env {
	return authn.Env{
		Now: m.Env.Now, Rand: m.Env.Rand, Log: m.Env.Log, Registry: m.Registry, Resolver: net.DefaultResolver, Revoked: m.revoked,
		Withdrawn: m.withdrawn, Removed: m.dismissed, Accepted: m.accepted,
	}
}

func (m *Member) accepted(cert policy.Certificate, leaf *x509.Certificate) {
	if m.OnAccepted != nil {
		m.OnAccepted(cert, leaf)
	}
}

// dismissed reports whether the local state shows that member was removed from the cluster.
func (m *Member) dismissed(member uint64) bool {
	return m.Core != nil && slices.Contains(m.Core.RemovedMembers(), member)
}

// revoked reports whether cert is revoked. The method is called for every handshake that presents a
// certificate, and costs one point read.
func (m *Member) revoked(cert policy.Certificate) (bool, error) {
	if m.Core == nil {
		return false, nil // not serving yet, so only outbound connections get here
	}
	return m.Core.Revoked(cert)
}

func (m *Member) withdrawn(role policy.Role, cert policy.Certificate, leaf *x509.Certificate) (bool, error) {
	if m.Core == nil {
		return false, nil
	}
	return authority.CutOff(m.Core.AuthorityRow, role, cert, leaf)
}

// CloseRevoked closes the connections that use the given revoked certificates. If certs is nil, the
// entire state was replaced and every connection is checked.
func (m *Member) CloseRevoked(certs []policy.Certificate) {
	if certs == nil {
		m.Registry.CutAll(func(l authn.Live) bool {
			return slices.ContainsFunc(l.Certificates, func(c policy.Certificate) bool {
				revoked, err := m.Core.Revoked(c)
				return revoked || err != nil
			})
		})
		return
	}
	for _, c := range certs {
		if cut := m.Registry.Cut(c); cut > 0 {
			m.Env.Log.Info("closed connections that used a revoked certificate", "issuer", c.Issuer, "serial", c.Serial, "connections", cut)
		}
	}
}
