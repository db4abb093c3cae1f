package certs

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/policy"
)

// Profile is a kind of leaf certificate.
type Profile uint8

// Profiles. The zero value is invalid and cannot be issued.
const (
	noProfile     Profile = iota
	ServerProfile         // a member's client-facing certificate: serverAuth, from the member issuer
	PeerProfile           // a member's peer certificate with its member URI: serverAuth and clientAuth, from the member issuer
	AdminProfile          // a client with all permissions: clientAuth, from the admin issuer
	ClientProfile         // a client: clientAuth, from the client issuer
	AgentProfile          // an agent: clientAuth, from the agent issuer
	KMSProfile            // a KMS client with no other permissions: clientAuth, from the kms issuer
)

// shape returns the role whose issuer signs p, the extended key usages of p, and whether it has
// host names.
func (p Profile) shape() (role policy.Role, usages []x509.ExtKeyUsage, hosts bool) {
	server, client := x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth
	switch p {
	case ServerProfile:
		return policy.RoleMember, []x509.ExtKeyUsage{server}, true
	case PeerProfile:
		return policy.RoleMember, []x509.ExtKeyUsage{server, client}, true
	case AgentProfile:
		return policy.RoleAgent, []x509.ExtKeyUsage{client}, false
	case AdminProfile:
		return policy.RoleAdmin, []x509.ExtKeyUsage{client}, false
	case ClientProfile:
		return policy.RoleClient, []x509.ExtKeyUsage{client}, false
	case KMSProfile:
		return policy.RoleKMS, []x509.ExtKeyUsage{client}, false
	case noProfile:
	}
	return policy.RoleNone, nil, false
}

// Request describes one leaf certificate.
type Request struct {
	Profile    Profile
	CommonName string
	Device     string   // the serialNumber attribute of the subject, which renewals keep; optional
	Hosts      []string // host names and IP addresses; allowed only for server profiles
	Cluster    uint64   // with Member, identifies the member for PeerProfile
	Member     uint64
	Key        crypto.PublicKey
	Life       time.Duration // measured from now; capped at the issuer's expiry
}

// Issue signs one leaf certificate.
func Issue(src Source, by Authority, r Request) (*x509.Certificate, error) {
	role, usages, hosts := r.Profile.shape()
	if role == policy.RoleNone || by.Role != role || by.Certificate == nil || !by.Certificate.IsCA {
		return nil, fmt.Errorf("profile %d cannot be issued by the issuer for role %d: %w", r.Profile, by.Role, ErrAuthority)
	}
	if r.CommonName == "" && len(r.Hosts) == 0 {
		return nil, fmt.Errorf("the certificate has no name: %w", ErrAuthority)
	}
	if len(r.Hosts) > 0 && !hosts {
		return nil, fmt.Errorf("a client certificate cannot have host names: %w", ErrAuthority)
	}
	if (r.Profile == PeerProfile) != (r.Member != 0) {
		return nil, fmt.Errorf("a member ID is required in peer certificates and forbidden in all others: %w", ErrAuthority)
	}
	if r.Life <= 0 {
		return nil, fmt.Errorf("the certificate has no lifetime: %w", ErrAuthority)
	}
	t := &x509.Certificate{
		Subject:     pkix.Name{CommonName: r.CommonName, SerialNumber: r.Device},
		NotAfter:    src.Now.Add(r.Life),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: usages,
	}
	for _, h := range r.Hosts {
		if ip := net.ParseIP(h); ip != nil {
			t.IPAddresses = append(t.IPAddresses, ip)
		} else if ValidHost(h) {
			t.DNSNames = append(t.DNSNames, h)
		} else {
			return nil, fmt.Errorf("%q is neither a host name nor an IP address: %w", h, ErrAuthority)
		}
	}
	if r.Profile == PeerProfile {
		t.URIs = []*url.URL{MemberURI(r.Cluster, r.Member)}
	}
	return sign(src, t, by.Certificate, r.Key, by.Signer)
}

// ValidHost reports whether h is valid as a DNS name in a certificate. A wildcard must be the whole
// first label.
func ValidHost(h string) bool {
	h = strings.TrimPrefix(h, "*.")
	if h == "" || len(h) > 253 {
		return false
	}
	for label := range strings.SplitSeq(h, ".") {
		if label == "" || len(label) > 63 || label[0] == '-' || label[len(label)-1] == '-' {
			return false
		}
		for _, c := range []byte(label) {
			if c != '-' && c != '_' && (c < '0' || c > '9') && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') {
				return false
			}
		}
	}
	return true
}

const memberScheme = "holdfast"

// MemberURI returns the URI that identifies a member in its peer certificate:
// holdfast://CLUSTER/member/ID, where both IDs are 16 hex digits.
func MemberURI(cluster, member uint64) *url.URL {
	return &url.URL{Scheme: memberScheme, Host: fmt.Sprintf("%016x", cluster), Path: fmt.Sprintf("/member/%016x", member)}
}

// ParseMemberURI parses a URI returned by MemberURI. It accepts only the canonical form.
func ParseMemberURI(u *url.URL) (cluster, member uint64, ok bool) {
	id, found := strings.CutPrefix(u.Path, "/member/")
	if !found || u.Scheme != memberScheme || len(u.Host) != 16 || len(id) != 16 {
		return 0, 0, false
	}
	cluster, err1 := strconv.ParseUint(u.Host, 16, 64)
	member, err2 := strconv.ParseUint(id, 16, 64)
	if err1 != nil || err2 != nil || member == 0 || u.String() != MemberURI(cluster, member).String() {
		return 0, 0, false
	}
	return cluster, member, true
}
