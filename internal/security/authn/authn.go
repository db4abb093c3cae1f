// Package authn turns a connection into a Principal or refuses it. Only this package builds a tls.Config (defaults.go) and reads the
// certificates that others present. It is one of two packages that create Principals.
//
// Job: TLS settings of etcd's flags and of Holdfast's own issued identities; hot reload of certificates, keys, CA bundles
// and CRLs; verification; gates, which accept connections, bound their handshakes and pass them to the gRPC, web or peer
// server; scheduling of gRPC's readers, so that one busy connection does not starve the others; the registry of live
// connections, so that a revocation closes them. Not its job: issuing certificates (ca), rights (policy, core), passwords and
// tokens (core), serving requests.
//
// Invariants:
//   - A certificate is verified only in tls.Config.VerifyConnection, after the size of its chain was checked. Session tickets
//     are off, so no handshake skips it. VerifyConnection runs before the client has proved that it holds the key, so a
//     Principal is created only after the handshake.
//   - A connection is added to the registry before its last check for revocation. So a revocation at the same time is noticed
//     by the registry or by the check.
//   - If a reload fails, the last good files stay in use, and the log says what is wrong. A certificate on a revocation list
//     that was once read stays refused, even if the list becomes unreadable, older or out of date.
//   - The zero Config, GateOptions and Principal open nothing.
//
// Lock order: Identity.mu, then Registry.mu. No lock is held while a socket, a file of another identity or a hook is used,
// except Identity.mu around the files of that identity.
package authn

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Side says who connects to a listener or with an identity. It decides about the principals and the words in messages.
type Side uint8

// The sides. The zero value is invalid.
const (
	noSide        Side = iota
	ClientSide         // data APIs: etcd's client URLs
	PeerSide           // member to member: etcd's peer URLs
	MetricsSide        // health and metrics for monitoring
	PublicSide         // `holdfast server`: what is served without a client certificate; its principals are Nobody
	SigningSide        // clients that request certificates from a named authority, with a certificate of that authority: their principals have no role
	DiscoverySide      // Consul's HTTP API
	PKISide            // objects that are signed by themselves, such as revocation lists: in plain text, for everybody; its principals are Nobody
)

// String returns the word that messages use.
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
	case PKISide:
		return "pki"
	case noSide:
	}
	return "no side"
}

// Config is the TLS of one side: etcd's flags of the same names (with the prefix peer- on the peer side), or Issued.
// The zero Config is refused.
type Config struct {
	Side Side

	CertFile, KeyFile             string   // PEM; the certificate of this side's servers
	ClientCertFile, ClientKeyFile string   // PEM; the certificate for outgoing connections; empty: CertFile and KeyFile
	ClientCertAuth                bool     // require a client certificate, and use its common name as a user name
	TrustedCAFile                 string   // PEM bundle; without ClientCertAuth it requires a client certificate too, as in etcd
	MoreCAFiles                   []string // further bundles beside TrustedCAFile
	CRLFile                       string   // one or more CRLs, PEM or DER
	AllowedCNs, AllowedHostnames  []string
	SkipClientSANVerify           bool // peer side: do not compare a peer's address with its certificate

	AutoTLS         bool          // make a self-signed certificate; ignored, with a warning, when CertFile is set
	AutoTLSHosts    []string      // the host names and addresses in it
	AutoTLSValidity time.Duration // zero: one year
	AutoTLSStore    Store         // where it is kept; required with AutoTLS

	CipherSuites         []string // Go's names of TLS 1.2 suites; empty: Go's choice
	InsecureCipherSuites bool     // accept suites that Go calls insecure, with a warning, as etcd does; otherwise they are refused
	MinVersion           string   // "TLS1.2" or "TLS1.3"; empty: TLS1.3
	MaxVersion           string   // the same values; empty: no bound

	// RootsFile is a PEM bundle that verifies only the servers to which this side connects; clients need no certificate. It
	// excludes TrustedCAFile, which verifies both.
	RootsFile string
	// ServerName, if not empty, must be in the certificates of servers, instead of the dialled host. On the peer side it must
	// also be in the certificates of members that connect. AnyServer accepts every server with a certificate of the CA.
	ServerName string
	AnyServer  bool
	// DialsOnly says that no listener uses this configuration. Weaknesses then says nothing about clients.
	DialsOnly bool
	// RefuseWeak refuses RSA keys under 2048 bits and signatures with SHA-1 or MD5, in the files and in certificates of others.
	RefuseWeak bool
	// Flag returns the name of a setting as the user wrote it, for messages. name is that of etcd's client flag. Nil: etcd's names.
	Flag func(name string) string

	Issued *Issued // an identity from the cluster's own CA; excludes every file above
}

// Issued is an identity in memory, from the cluster's own role issuers.
type Issued struct {
	Cluster uint64
	Server  Pair // for incoming connections
	Client  Pair // for outgoing connections; may be empty
	// Previous, if not empty, replaces Server for clients that have a root in a file: it is below the
	// root from before a rotation. It is for PublicSide only, and never verifies a client.
	Previous Pair

	// Issuers are the only issuers that this side accepts, each with the role that its certificates give.
	Issuers []Issuer
	// Roots verify the servers to which this side connects; empty: the Issuers for RoleMember.
	Roots []*x509.Certificate
	// NoClientCert serves without asking for a certificate: PublicSide only.
	NoClientCert bool
	// Pinned is for the peer side. It reports whether key (SHA-256 of SubjectPublicKeyInfo) belongs to a current member
	// according to the replicated state; then its certificate is accepted even if it has expired. Nil: never.
	Pinned func(member uint64, key [32]byte) bool
	// Retired are issuers of members that sign nothing any more, and roots. A pinned key is accepted with a certificate of theirs too.
	Retired []*x509.Certificate
}

// Pair is a certificate chain, leaf first, with the leaf's key.
type Pair struct {
	Chain []*x509.Certificate
	Key   crypto.Signer
}

// Issuer is an issuing certificate and the role of the certificates that it has issued.
type Issuer struct {
	Certificate *x509.Certificate
	Role        policy.Role
}

// Store keeps the certificates of auto-tls. Names are short file names; the content is PEM and includes the private key.
type Store interface {
	// Load returns what Save stored under name, or an error that is fs.ErrNotExist.
	Load(name string) ([]byte, error)
	Save(name string, pem []byte) error
}

// Resolver looks up names for the peer address check; *net.Resolver is one.
type Resolver interface {
	LookupAddr(ctx context.Context, addr string) ([]string, error)
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// Env is the outside world of an Identity. All fields but Revoked, Dismissed and Resolver are required.
type Env struct {
	Now      func() time.Time
	Rand     io.Reader
	Log      *slog.Logger
	Registry *Registry
	Resolver Resolver // required on the peer side when addresses are checked
	// Revoked is called for each certificate of an accepted chain except the anchor, after the connection was added to the
	// registry. It should be one point read. An error refuses the connection. Nil: the cluster has no revocations.
	Revoked func(policy.Certificate) (bool, error)
	// Dismissed reports whether a member was removed from the cluster. Its certificates are revoked; on the peer side its connection is
	// handed on all the same, as nobody's (Live.Dismissed), so that it can be told. Nil: nobody is told.
	Dismissed func(member uint64) bool
	// Accepted, if not nil, is called for each incoming connection with a client's certificate. It must not block.
	Accepted func(policy.Certificate)
}

// ErrConfig is in the chain of every error about an invalid Config.
var ErrConfig = errors.New("TLS configuration")

// ErrWeakSignature means that a certificate in a file is signed with SHA-1 or MD5.
var ErrWeakSignature = fault.New(fault.Invalid, "a certificate's signature is weak")
