// Package authn authenticates connections, mapping each accepted connection to a Principal. This is
// the only package that builds a tls.Config (see defaults.go) or reads the certificates that peers
// present, and one of only two packages that create Principals.
//
// An Identity holds the TLS settings for one Side, taken from etcd's flags or from certificates
// that Holdfast issued. The Identity verifies peers and hot-reloads certificates, keys, CA bundles
// and CRLs. A Gate accepts connections, limits concurrent handshakes, and hands each connection to
// the gRPC, HTTP or peer server. The Registry tracks live connections so that a revocation can
// close them. The package also schedules gRPC readers so that one busy connection cannot starve the
// others.
//
// Certificates are issued by package certs, permissions are checked by policy and core, and
// passwords and tokens are handled by core. This package does not serve requests.
//
// The package maintains these invariants:
//   - Certificates are verified only in tls.Config.VerifyConnection, after the size of the chain
//     has been checked. Session tickets are disabled, so no handshake skips verification.
//     VerifyConnection runs before the client has proved possession of its key, so the Principal is
//     created only after the handshake.
//   - A connection is added to the registry before its final revocation check. A concurrent
//     revocation is therefore caught by either the registry or the check.
//   - If a reload fails, the last valid files remain in use and the error is logged. A certificate
//     on a loaded CRL remains rejected, even if the CRL becomes unreadable, is replaced by an older
//     CRL, or expires.
//   - The zero Config, GateOptions and Principal grant no access.
//
// Identity.mu is acquired before Registry.mu. No lock is held while using a socket, a file or a
// hook, except that Identity.mu is held while that identity's own files are accessed.
package authn

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Side identifies the kind of traffic that a listener or an Identity handles. The side determines
// which principals are assigned to connections and how the listener is named in messages.
type Side uint8

// Sides. The zero value is invalid.
const (
	noSide        Side = iota
	ClientSide         // data APIs: etcd's client URLs
	PeerSide           // member to member: etcd's peer URLs
	MetricsSide        // health and metrics for monitoring
	PublicSide         // `holdfast server` endpoints that need no client certificate; principals are policy.Nobody
	SigningSide        // certificate requests authenticated by a certificate from a named CA; principals have no role
	DiscoverySide      // Consul's HTTP API
	PKISide            // signed objects such as CRLs, served publicly in plaintext; principals are policy.Nobody
	ProbeSide          // status codes of probes, served publicly in plaintext; principals are policy.Nobody
)

// Unauthenticated reports whether the side serves clients without identifying them.
func (s Side) Unauthenticated() bool { return s == PublicSide || s == PKISide || s == ProbeSide }

// String returns the name of s as used in messages.
func (s Side) String() string {
	switch s {
	case ClientSide:
		return "client"
	case PeerSide:
		return "peer"
	case MetricsSide:
		return "metrics"
	case PublicSide:
		return "public"
	case SigningSide:
		return "signing"
	case DiscoverySide:
		return "discovery"
	case ProbeSide:
		return "probe"
	case PKISide:
		return "pki"
	case noSide:
	}
	return "no side"
}

// Config is the TLS configuration of one side. Either Issued is set, or the fields correspond to
// the etcd flags of the same names, prefixed with peer- on the peer side. The zero Config is
// invalid.
type Config struct {
	Side Side

	CertFile, KeyFile             string   // PEM; the server certificate
	ClientCertFile, ClientKeyFile string   // PEM; for outgoing connections; defaults to CertFile and KeyFile
	ClientCertAuth                bool     // require a client certificate, and use its common name as a user name
	TrustedCAFile                 string   // PEM bundle; as in etcd, requires client certificates even without ClientCertAuth
	MoreCAFiles                   []string // bundles trusted in addition to TrustedCAFile
	CRLFile                       string   // one or more CRLs, PEM or DER
	AllowedCNs, AllowedHostnames  []string
	SkipClientSANVerify           bool // peer side: do not compare a peer's address with its certificate

	AutoTLS         bool          // generate a self-signed certificate; ignored with a warning if CertFile is set
	AutoTLSHosts    []string      // host names and addresses for that certificate
	AutoTLSValidity time.Duration // defaults to one year
	AutoTLSStore    Store         // stores the certificate; required with AutoTLS

	CipherSuites         []string // Go's names for TLS 1.2 suites; empty means Go's defaults
	InsecureCipherSuites bool     // allow suites that Go considers insecure, with a warning, as etcd does
	MinVersion           string   // "TLS1.2" or "TLS1.3" (the default)
	MaxVersion           string   // same values as MinVersion; empty means no limit

	Curves []tls.CurveID // the permitted key exchanges; empty means Go's defaults

	// RootsFile is a PEM bundle that is used only to verify servers, so clients need no
	// certificate. RootsFile is mutually exclusive with TrustedCAFile, which verifies both servers
	// and clients.
	RootsFile string
	// ServerName, if set, is the name that server certificates must contain instead of the dialed
	// host. On the peer side, the certificates of connecting members must also contain ServerName.
	// AnyServer accepts any server whose certificate was issued by the CA.
	ServerName string
	AnyServer  bool
	// DialsOnly indicates that no listener uses this configuration, so Weaknesses omits findings
	// about clients.
	DialsOnly bool
	// RefuseWeak rejects RSA keys shorter than 2048 bits and SHA-1 or MD5 signatures, both in local
	// files and in peer certificates.
	RefuseWeak bool
	// Flag maps the name of an etcd client flag to the name of the user-facing setting, for use in
	// messages. If nil, etcd's names are used.
	Flag func(name string) string

	Issued *Issued // identity from the cluster CA; mutually exclusive with the files above
}

// Issued is an in-memory identity issued by the cluster's own role issuers.
type Issued struct {
	Cluster uint64
	Server  Pair // for incoming connections
	Client  Pair // for outgoing connections; may be empty
	// Previous, if set, is presented instead of Server to clients that trust a root from a file.
	// The certificate chains to the root that was in use before a rotation. Previous applies only
	// to PublicSide and is never used to verify clients.
	Previous Pair

	// Issuers lists the only issuers that this side accepts, each with the role that its
	// certificates confer. Issuers with RoleMember also verify the servers that this side dials.
	Issuers []Issuer
	// NoClientCert disables client certificates. It is allowed only on PublicSide.
	NoClientCert bool
	// Pinned reports whether the replicated state lists key (the SHA-256 of a SubjectPublicKeyInfo)
	// as belonging to a current member. A member certificate with a pinned key is accepted even
	// after the certificate expires. Pinned applies only to the peer side. If Pinned is nil, no key
	// is pinned.
	Pinned func(member uint64, key [32]byte) bool
	// Retired lists roots and member issuers that no longer sign certificates. A certificate from a
	// retired issuer is accepted only if the certificate's key is pinned.
	Retired []*x509.Certificate
}

// Pair is a certificate chain, leaf first, with the leaf's key.
type Pair struct {
	Chain []*x509.Certificate
	Key   crypto.Signer
}

// Issuer is a CA certificate together with the role conferred by the certificates that it issues.
type Issuer struct {
	Certificate *x509.Certificate
	Role        policy.Role
}

// Store persists auto-tls certificates. Names are short file names. The content is PEM and includes
// the private key.
type Store interface {
	// Load returns the data stored under name. The ok result is false if there is none.
	Load(name string) (pem []byte, ok bool, err error)
	Store(name string, pem []byte) error
}

// Resolver performs DNS lookups for the peer address check. *net.Resolver implements it.
type Resolver interface {
	LookupAddr(ctx context.Context, addr string) ([]string, error)
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// Env holds the external dependencies of an Identity. Now, Rand, Log and Registry are required.
type Env struct {
	Now      func() time.Time
	Rand     io.Reader
	Log      *slog.Logger
	Registry *Registry
	Resolver Resolver // required on the peer side when addresses are checked
	// Revoked is called for each certificate of an accepted chain except the trust anchor, after
	// the connection has been added to the registry. The function should perform at most one point
	// read. If Revoked returns an error, the connection is rejected. If Revoked is nil, no
	// revocation check is performed.
	Revoked func(policy.Certificate) (bool, error)
	// Withdrawn, if not nil, is like Revoked for a certificate that the cluster CA has issued to a
	// client. It reports whether the holder's access was removed without a revocation of the
	// certificate.
	Withdrawn func(policy.Role, policy.Certificate, *x509.Certificate) (bool, error)
	// Removed reports whether a member has been removed from the cluster. The certificates of a
	// removed member are revoked. The member's peer connection is nevertheless accepted without a
	// principal (see Live.Removed), so that the member can be notified of its removal. If nil,
	// removed members are not notified.
	Removed func(member uint64) bool
	// Accepted, if not nil, is called for each incoming connection that presents a client
	// certificate. The function must not block.
	Accepted func(policy.Certificate, *x509.Certificate)
}

// ErrConfig is wrapped by every error about an invalid Config.
var ErrConfig = errors.New("TLS configuration")

// ErrWeakSignature means that a certificate in a file is signed with SHA-1 or MD5.
var ErrWeakSignature = fault.New(fault.Invalid, "a certificate has a weak signature")
