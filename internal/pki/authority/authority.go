package authority

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/certindex"
	"holdfast.dev/holdfast/internal/pki/certlog"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/idtoken"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
)

// errNotAdmin uses etcd's error text for a missing permission.
var errNotAdmin = fault.New(fault.Denied, "permission denied")

const issuerKeyPurpose = "issuer key"

// Lifetimes of certificates and tokens.
const (
	LeafLifetime  = 30 * 24 * time.Hour       // member and admin certificates, which their holders renew
	rootLifetime  = 15 * 365 * 24 * time.Hour // cluster root and its issuers
	TokenLifetime = time.Hour                 // default for join tokens
)

// Options configures an Authority. Fields are required unless they are documented as optional.
type Options struct {
	Core    *core.Core
	Secrets caspace.Secrets
	System  policy.Principal // the principal under which the cluster writes rows
	Cluster uint64
	Member  uint64
	Now     func() time.Time
	Rand    io.Reader
	Log     *slog.Logger
	// Secret returns the cluster secret, which is sent to joining members.
	Secret func() []byte
	// Endpoints returns the public listener addresses (HOST:PORT) to embed in tokens.
	Endpoints func() []string
	// AllEndpoints is like Endpoints, but includes the known addresses of the other members. It is
	// used for certificates that will be renewed for years.
	AllEndpoints func() []string
	// RootKey returns the PEM-encoded key of the cluster root, if this member has it. KeepRootKey
	// stores the key of the next root.
	RootKey     func() (pem []byte, ok bool, err error)
	KeepRootKey func(pem []byte) error
	// BackUpRootKey returns the row value that includes a root key in backups, or nil if backups
	// cannot include the key. It is optional.
	BackUpRootKey func(ctx context.Context, pem []byte) ([]byte, error)
	// Tokens verifies the tokens of OIDC grants.
	Tokens *idtoken.Verifier

	// The remaining fields are optional.

	// AgreedTime returns a time that the clocks of most voters have reached, as its first result.
	AgreedTime func() (reached, notPassed time.Time, ok bool)
	// Epoch returns the number of times that the cluster was forced from a single member.
	Epoch func() uint64
	// Refused writes a rejected request on the public port to the audit log.
	Refused func(PublicRefusal)
	// Credentials describes the kinds of credentials that other packages store.
	Credentials []CredentialRows
	// ExportTargets lists the export targets of backups and of the members' hosts. If kind is not empty, it may
	// omit the other kinds.
	ExportTargets func(ctx context.Context, kind string) (pkitypes.CredentialPage, error)
	// SigningSecret returns the ID of the join secret that can sign backups, or "". It is nil if
	// the cluster takes no backups.
	SigningSecret func(ctx context.Context) (string, error)
	// ACMEClients describes the ACME clients of each CA that serves ACME.
	ACMEClients func(context.Context) ([]string, error)
	// Standbys returns the addresses (HOST:PORT) of the public ports that standbys open on
	// failover. The result must depend only on rows of SpaceCA, because it is cached by revision.
	Standbys func() ([]string, error)
	// MayFailBack reports whether the hosts of a previous cluster may return in a failback.
	MayFailBack func(context.Context) bool
	// Locate fills in the fields of a Trust that tell hosts how to reach the cluster: Partial,
	// Endpoints and Ancestors.
	Locate func(context.Context, *pkitypes.Trust) error
	// Discovery returns what Consul agents need to reach the members.
	Discovery func(context.Context) (*pkitypes.Discovery, error)
	// Site returns the cluster's datacenter and DNS domain. If it is nil, they are the defaults.
	Site func(context.Context) (config.Site, error)
}

// Authority is one member's instance of the cluster's certificate authority. Its exported fields
// are the parts listed in the package comment. Callers access methods through these fields, as in
// a.Signing.Sign. An Authority is safe for concurrent use.
type Authority struct {
	*base

	ClusterIssuers     *ClusterIssuers
	Directory          *Directory
	signers            *signers
	records            *records
	CRLs               *CRLs
	Responder          *Responder
	Lifecycle          *Lifecycle
	Grants             *Grants
	Signing            *Signing
	Renewals           *Renewals
	Revoker            *Revoker
	Removals           *Removals
	MemberCertificates *MemberCertificates
	Joining            *Joining
	Swarms             *Swarms
	EST                *EST
	ClusterRotation    *ClusterRotation
	NamedRotation      *NamedRotation
	Extensions         *Extensions
	StaleClients       *StaleClients
	SharedSecrets      *SharedSecrets
	Expirations        *Expirations
	CertificateLog     *CertificateLog
	Describer          *Describer
	Usage              *Usage
	Unrecorded         *Unrecorded
	Inventory          *Inventory
	Listing            *Listing
	Hosts              *Hosts
	AgentContacts      *AgentContacts

	mover Mover
}

// New returns an Authority. Call ClusterIssuers.Load to read the cluster CA from the store.
func New(o Options) *Authority {
	b := &base{o: o, space: caspace.Space{Core: o.Core, System: o.System}}
	a := &Authority{base: b}
	// Each part receives only parts that were created before it, which rules out cycles.
	a.ClusterIssuers = &ClusterIssuers{base: b}
	a.Directory = &Directory{base: b, own: a.ClusterIssuers}
	a.signers = &signers{base: b, own: a.ClusterIssuers, opened: map[string]cachedKey{}}
	a.records = &records{base: b}
	a.Usage = &Usage{base: b, pending: map[string]time.Time{}}
	b.byHolder = certindex.NewHolders(b.space, maxHeldRows, holderOfRow)
	a.Inventory = &Inventory{base: b, own: a.ClusterIssuers, directory: a.Directory, records: a.records, uses: a.Usage}
	a.Listing = &Listing{base: b, directory: a.Directory, records: a.records, inventory: a.Inventory, uses: a.Usage}
	a.Listing.index = certindex.NewExpiry(certindex.ExpiryOptions{Space: b.space, Decode: a.records.indexed, Step: indexStep, MaxLive: maxLive})
	a.CRLs = &CRLs{base: b, own: a.ClusterIssuers, directory: a.Directory, signers: a.signers}
	a.Responder = &Responder{base: b, directory: a.Directory, signers: a.signers}
	a.Lifecycle = &Lifecycle{
		base: b, own: a.ClusterIssuers, directory: a.Directory, signers: a.signers, records: a.records, crls: a.CRLs,
	}
	a.Grants = &Grants{base: b, own: a.ClusterIssuers, directory: a.Directory}
	a.Signing = &Signing{base: b, own: a.ClusterIssuers, directory: a.Directory, signers: a.signers, records: a.records, grants: a.Grants, uses: a.Usage}
	a.Signing.issuingCache = issuingCache{cas: map[string]*CA{}, chains: map[string]*issuingChain{}}
	a.Renewals = &Renewals{
		base: b, own: a.ClusterIssuers, directory: a.Directory, signers: a.signers, records: a.records, grants: a.Grants, signing: a.Signing,
	}
	a.Revoker = &Revoker{base: b, own: a.ClusterIssuers, directory: a.Directory, records: a.records, crls: a.CRLs, grants: a.Grants}
	a.Unrecorded = &Unrecorded{base: b, own: a.ClusterIssuers, records: a.records, revoker: a.Revoker, presented: map[policy.Certificate]*x509.Certificate{}}
	a.Removals = &Removals{base: b, own: a.ClusterIssuers, directory: a.Directory, records: a.records, revoker: a.Revoker, inventory: a.Inventory}
	a.MemberCertificates = &MemberCertificates{base: b, own: a.ClusterIssuers, records: a.records}
	a.Joining = &Joining{base: b, own: a.ClusterIssuers, members: a.MemberCertificates}
	a.Swarms = &Swarms{base: b, directory: a.Directory, signers: a.signers, records: a.records, signing: a.Signing, revoker: a.Revoker}
	a.EST = &EST{base: b, own: a.ClusterIssuers, directory: a.Directory, grants: a.Grants, signing: a.Signing, renewals: a.Renewals}
	a.AgentContacts = &AgentContacts{base: b, own: a.ClusterIssuers, directory: a.Directory, records: a.records, calls: map[string]contactRecord{}}
	a.ClusterRotation = &ClusterRotation{base: b, own: a.ClusterIssuers, records: a.records, removals: a.Removals, grants: a.Grants, est: a.EST, agents: a.AgentContacts}
	services := &servicesRotation{base: b, directory: a.Directory, signers: a.signers, crls: a.CRLs}
	a.NamedRotation = &NamedRotation{
		base: b, own: a.ClusterIssuers, directory: a.Directory, signers: a.signers, records: a.records, swarms: a.Swarms,
		ownRotation: a.ClusterRotation, services: services,
	}
	a.StaleClients = &StaleClients{base: b, own: a.ClusterIssuers, records: a.records, seen: map[string]*clientUse{}}
	a.SharedSecrets = &SharedSecrets{base: b, removals: a.Removals}
	a.Expirations = &Expirations{base: b, uses: a.Usage, own: a.ClusterIssuers, directory: a.Directory, records: a.records}
	a.CertificateLog = &CertificateLog{base: b, own: a.ClusterIssuers, issuedLog: certlog.New(o.Core, o.System, o.Secrets, o.Rand)}
	a.Describer = &Describer{base: b, own: a.ClusterIssuers, directory: a.Directory, crls: a.CRLs}
	a.Hosts = &Hosts{base: b, directory: a.Directory, records: a.records, renewals: a.Renewals, describer: a.Describer, uses: a.Usage}
	a.Extensions = &Extensions{base: b, directory: a.Directory, signers: a.signers, hosts: a.Hosts, removals: a.Removals, swarms: a.Swarms, refused: map[string]time.Time{}}
	a.mover = Mover{
		base: b, own: a.ClusterIssuers, directory: a.Directory, signers: a.signers, records: a.records, crls: a.CRLs, lifecycle: a.Lifecycle,
	}
	return a
}

// Roles returns the roles that have a built-in issuer, with the names used in rows and messages.
func Roles() map[policy.Role]string { return maps.Clone(roleNames) }

var roleNames = map[policy.Role]string{
	policy.RoleMember: "member", policy.RoleAdmin: "admin", policy.RoleClient: "client", policy.RoleAgent: "agent",
	policy.RoleKMS: "kms",
}

// Bootstrap holds the certificates and keys of a cluster CA before they are stored.
type Bootstrap struct {
	Root    *x509.Certificate
	RootKey crypto.Signer
	Issuers []certs.Authority
}

// NewBootstrap creates a root and one issuer for each role.
func NewBootstrap(src certs.Source, cluster uint64) (Bootstrap, error) {
	var s Bootstrap
	key, err := certs.GenerateKey(src.Rand)
	if err != nil {
		return s, err
	}
	s.RootKey = key
	if s.Root, err = certs.NewRoot(src, key, cluster, rootLifetime); err != nil {
		return s, err
	}
	return s, s.newIssuers(src)
}

// newIssuers creates one issuer for each role, which expires with the root.
func (s *Bootstrap) newIssuers(src certs.Source) error {
	root := certs.Authority{Certificate: s.Root, Signer: s.RootKey}
	for _, role := range []policy.Role{policy.RoleMember, policy.RoleAdmin, policy.RoleClient, policy.RoleAgent, policy.RoleKMS} {
		key, err := certs.GenerateKey(src.Rand)
		if err != nil {
			return err
		}
		cert, err := certs.NewIssuer(src, root, role, key.Public(), rootLifetime)
		if err != nil {
			return err
		}
		s.Issuers = append(s.Issuers, certs.Authority{Certificate: cert, Signer: key, Role: role})
	}
	return nil
}

// Issuer returns the issuer for role.
func (s Bootstrap) Issuer(role policy.Role) certs.Authority {
	for _, i := range s.Issuers {
		if i.Role == role {
			return i
		}
	}
	return certs.Authority{}
}

func rootKey(name string) []byte   { return []byte(caspace.RootRows + name) }
func secretKey(name string) []byte { return []byte("secret/" + name) }
func pinKey(member uint64) []byte  { return fmt.Appendf(nil, "%s%016x", caspace.PinRows, member) }
func tokenKey(id uint64) []byte    { return fmt.Appendf(nil, "%s%016x", caspace.TokenRows, id) }

// Maintain performs the periodic work of the CA. The leader calls it every second. It renews small
// CRLs that are due, revokes the certificates of removed members, and deletes obsolete rows,
// including expiry reminders.
//
// If a task fails, Maintain continues with the remaining tasks. Hosts reject all certificates of a
// CA whose CRL has expired, so a failure in one CA must not affect the others.
func (a *Authority) Maintain(ctx context.Context) error {
	if a.ClusterIssuers.Root() == nil {
		return nil
	}
	errs := []error{a.Removals.revokeRemoved(ctx), a.Removals.revokeRemovedAdmins(ctx)}
	all, err := a.Directory.all(ctx, true)
	errs = append(errs, err)
	for _, n := range all {
		if err := a.CRLs.renewSmall(ctx, n); err != nil {
			errs = append(errs, fmt.Errorf("renew the CRL of %s: %w", n.Name, err))
		}
	}
	for _, n := range all { // runs after the CRL renewals, because a rotation step may retire a CA
		errs = append(errs, a.Lifecycle.ensureAnchor(ctx, n), a.NamedRotation.advanceNamed(ctx, n), a.Extensions.extend(ctx, n))
	}
	return errors.Join(append(errs, a.Signing.pruneRequests(ctx), a.Revoker.backfillCompromised(ctx), a.Expirations.pruneReminders(ctx), a.ClusterRotation.advance(ctx))...)
}

// Mover returns the part that imports and exports CAs.
func (a *Authority) Mover() Mover { return a.mover }
