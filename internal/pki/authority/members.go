package authority

import (
	"cmp"
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

// MemberCertificates issues certificates to members and to programs on their hosts, and pins the
// keys of members.
type MemberCertificates struct {
	*base
	own     *ClusterIssuers
	records *records
}

// The profile names of member certificates, as stored in rows.
const (
	profileServer = "server"
	profilePeer   = "peer"
)

func profileName(p certs.Profile) (string, policy.Role) {
	switch p {
	case certs.ServerProfile:
		return profileServer, policy.RoleMember
	case certs.PeerProfile:
		return profilePeer, policy.RoleMember
	case certs.AdminProfile:
		return "admin", policy.RoleAdmin
	case certs.ClientProfile:
		return "client", policy.RoleClient
	case certs.AgentProfile:
		return "agent", policy.RoleAgent
	case certs.KMSProfile:
		return "kms", policy.RoleKMS
	}
	return "", policy.RoleNone
}

// Issue signs a certificate for this member or for a program on its host. It commits the record of
// the certificate first and then returns the chain, leaf first.
func (mc *MemberCertificates) Issue(ctx context.Context, by policy.Principal, r certs.Request) ([]*x509.Certificate, error) {
	return mc.issueTo(ctx, by, mc.o.Member, r)
}

// hostAdminRequest describes the admin certificate on a member's host. Its subject contains the
// member's ID, which identifies the host of a renewal that has no record.
func hostAdminRequest(member uint64, key crypto.PublicKey) certs.Request {
	return certs.Request{Profile: certs.AdminProfile, CommonName: hostAdminName, Device: memberName(member), Key: key}
}

// LacksHost reports whether leaf is a host's admin certificate from an earlier release. A related
// cluster refuses such a certificate after any removal, and then cannot be made read-only with it.
func LacksHost(leaf *x509.Certificate) bool {
	return leaf.Subject.CommonName == hostAdminName && leaf.Subject.SerialNumber == ""
}

// IssueHostAdmin is like Issue for the admin certificate on this member's host. If a member issued the
// previous certificate and it is not revoked, the new certificate is recorded as its renewal. The key of
// another member has been on this host too, so the removal of either member then revokes both.
func (mc *MemberCertificates) IssueHostAdmin(ctx context.Context, previous policy.Certificate, key crypto.PublicKey) ([]*x509.Certificate, error) {
	return mc.issueBy(ctx, mc.own.current().issuers[policy.RoleAdmin], mc.o.System, mc.o.Member, hostAdminRequest(mc.o.Member, key), func(i *issuance) error {
		record, err := mc.records.issued(ctx, previous, false)
		if err == nil && mc.hostOf(record) != "" && !mc.records.ofRemovedHost(ctx, previous) {
			err = mc.records.recordRenewal(ctx, i, previous, record)
		}
		if errors.Is(err, pkitypes.ErrNoSuchCertificate) || errors.Is(err, pkitypes.ErrRenewRevoked) || errors.Is(err, pkitypes.ErrRenewsTooOften) {
			return nil // start a new renewal chain
		}
		return err
	})
}

// issueTo is like Issue for the member with the ID holder. If a KMS plugin requests its own
// certificate, the result is recorded as a renewal.
func (mc *MemberCertificates) issueTo(ctx context.Context, by policy.Principal, holder uint64, r certs.Request) ([]*x509.Certificate, error) {
	_, role := profileName(r.Profile)
	return mc.issueBy(ctx, mc.own.current().issuers[role], by, holder, r, func(i *issuance) error {
		if by.Role() != policy.RoleKMS {
			return nil
		}
		return mc.records.recordCallerRenewal(ctx, i, by, func(*issuedRecord) bool { return true })
	})
}

// issueBy signs and records a certificate. If link is not nil, link can mark the certificate as the
// renewal of another certificate.
func (mc *MemberCertificates) issueBy(ctx context.Context, issuer certs.Authority, by policy.Principal, holder uint64, r certs.Request, link func(*issuance) error) ([]*x509.Certificate, error) {
	if issuer.Certificate == nil {
		return nil, pkitypes.ErrNoAuthority
	}
	r.Life = cmp.Or(r.Life, LeafLifetime)
	leaf, err := certs.Issue(mc.source(), issuer, r)
	if err != nil {
		return nil, err
	}
	for range 5 {
		i, err := mc.describe(leaf, issuer.Certificate, r.Profile, by, holder)
		if i.record.Hosts = r.Hosts; err == nil && link != nil {
			err = link(i)
		}
		if err != nil {
			return nil, err
		}
		if done, err := mc.record(ctx, by, i); err != nil {
			return nil, err
		} else if !done {
			continue
		}
		if r.Profile == certs.PeerProfile {
			if err := mc.pin(ctx, r.Member, leaf); err != nil {
				return nil, err
			}
		}
		return []*x509.Certificate{leaf, issuer.Certificate}, nil
	}
	return nil, pkitypes.ErrConcurrentChange
}

// BootstrapCertificate is a certificate that the first member issued during bootstrap, before the
// Raft log existed.
type BootstrapCertificate struct {
	Leaf, Issuer *x509.Certificate
	Profile      certs.Profile
	Member       uint64 // member ID; set only for a peer certificate
}

// Record commits the record of a certificate that was issued during bootstrap. For a peer
// certificate, it also pins the key.
func (mc *MemberCertificates) Record(ctx context.Context, i BootstrapCertificate) error {
	made, err := mc.describe(i.Leaf, i.Issuer, i.Profile, mc.o.System, mc.o.Member)
	if err != nil {
		return err
	}
	made.record.Hosts = i.Leaf.DNSNames
	if _, err := mc.record(ctx, mc.o.System, made); err != nil { // the commit is skipped if an earlier start recorded the certificate
		return err
	}
	if i.Profile != certs.PeerProfile {
		return nil
	}
	return mc.pin(ctx, i.Member, i.Leaf)
}

// pin stores the digest of a member's public key.
func (mc *MemberCertificates) pin(ctx context.Context, member uint64, leaf *x509.Certificate) error {
	sum := sha256.Sum256(leaf.RawSubjectPublicKeyInfo)
	return mc.space.Write(ctx, pinKey(member), sum[:])
}

// describe returns the issuance for a certificate. Certificates on the host of the member holder
// are revoked when that member is removed.
func (mc *MemberCertificates) describe(leaf, issuer *x509.Certificate, profile certs.Profile, by policy.Principal, holder uint64) (*issuance, error) {
	name, role := profileName(profile)
	i := newIssuance(leaf, issuer, name, viaAdmin, by)
	if role != policy.RoleKMS {
		i.record.Via, i.record.Member = viaHost, memberName(holder)
	}
	if role == policy.RoleMember {
		i.add(nil, caspace.Put(heldByKey(holder, i.name), nil))
	}
	subject, err := certs.SubjectOf(leaf)
	i.record.Subject, i.record.DN = leaf.Subject.CommonName, subject.String()
	return i, err
}

func (mc *MemberCertificates) record(ctx context.Context, by policy.Principal, i *issuance) (done bool, err error) {
	return mc.records.keep(ctx, by, i, actionIssue, fmt.Sprintf("%s certificate %s of %q", i.record.Profile, nameText(i.name), i.record.Subject))
}

// Pinned reports whether key is the pinned key of a current member. It reads this member's local
// state.
func (mc *MemberCertificates) Pinned(member uint64, key [sha256.Size]byte) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	pin, err := mc.space.Get(ctx, pinKey(member), true)
	if err != nil || pin == nil || len(pin.Value) != sha256.Size {
		return false
	}
	members, err := mc.o.Core.Membership.Members(ctx, mc.o.System, false)
	return err == nil && slices.ContainsFunc(members, func(m state.Member) bool { return m.ID == member }) &&
		([sha256.Size]byte(pin.Value) == key || mc.pinHeld(ctx, member, key))
}
