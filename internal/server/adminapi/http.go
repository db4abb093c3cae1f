package adminapi

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/kmskeys"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/subjects"
	"holdfast.dev/holdfast/internal/store/core"
)

// Options configure an API. A field may be nil if no route of the mode uses it.
type Options struct {
	Authority *authority.Authority
	Core      *core.Core
	Keys      *kmskeys.Keys
	Member    uint64
	Now       func() time.Time
	Log       *slog.Logger
	// Principal returns the principal of a request's connection.
	Principal func(context.Context) policy.Principal
	// Keyring is this member's keyring, for recovery codes.
	Keyring keyring
	// Seal performs an authorized request on the keys of a member.
	Seal func(context.Context, policy.Principal, admintypes.SealRequest) (admintypes.SealState, error)
	// Join adds this member to the cluster that issued the token. Join calls answer with the result
	// and then restarts the member.
	Join func(ctx context.Context, who policy.Principal, token string, answer func(admintypes.JoinedAnswer)) error
	// ForgetFormer records that the cluster that this one replaced in a failover is permanently
	// gone.
	ForgetFormer func(context.Context) error
	// WatchRelative checks the caller's permission, and watches the named cluster from then on.
	WatchRelative func(context.Context, policy.Principal, string) error
	// SetReadOnly checks the caller's permission and the successor, and then applies the change.
	SetReadOnly func(context.Context, policy.Principal, admintypes.ReadOnlyChange) (admintypes.ReadOnlyAnswer, error)
	// ACME serves ACME on the public port.
	ACME *acme.Server
	// Backups creates and schedules backups.
	Backups *backup.Service
	// Subjects serves `holdfast access`.
	Subjects *subjects.Service
	// Record is this member's audit log.
	Record *audit.Record
	// GossipKey returns the primary gossip key.
	GossipKey func(ctx context.Context) ([]byte, error)
	// RotateGossipKey rotates the gossip key of all agents or, if finish is set, removes the
	// previous keys.
	RotateGossipKey func(ctx context.Context, finish bool) (admintypes.GossipRotation, error)
	// ReplaceSecret rotates the cluster secret, and SecretReplaced reports the progress of the
	// rotation.
	ReplaceSecret  func(ctx context.Context, who policy.Principal) (admintypes.SecretRotation, error)
	SecretReplaced func(ctx context.Context) (admintypes.SecretRotation, error)
	// Connected queries all members for their open connections.
	Connected func(ctx context.Context) (*admintypes.Connected, error)
	// Usage sums the counters of all members, and Holder lists only the callers that a query selects.
	Usage  func(ctx context.Context) (admintypes.Usage, error)
	Holder func(context.Context, admintypes.UsageQuery) (admintypes.Usage, error)
	// Diagnostics collects the files of all members for a support bundle.
	Diagnostics func(context.Context, admintypes.DiagnosticsRequest) (admintypes.Diagnostics, error)
	// Status checks the caller's permission and describes this member.
	Status func(ctx context.Context, who policy.Principal) (*admintypes.Status, error)
}

// API is the admin API of one member. API is safe for concurrent use.
type API struct {
	o        Options
	codes    *keyringCodes
	crlSlots chan struct{} // limits concurrent transfers of large CRLs to unauthenticated clients
}

// New returns the admin API of a member.
func New(o Options) *API {
	return &API{o: o, codes: memberCodes(&o), crlSlots: make(chan struct{}, maxConcurrentCRLs)}
}

// maxConcurrentCRLs is the maximum number of large CRLs sent concurrently to unauthenticated
// clients.
const maxConcurrentCRLs = 4

const actionRecovery = "recovery code create"

// AdminHandler serves the admin API on the client port, in the mode api.Server or api.Etcd.
func (a *API) AdminHandler(mode api.Mode) http.Handler {
	m := newMux(mode, &a.o)
	if mode == api.Etcd {
		m.identify = a.etcdUser
	}
	return serveAdmin(m, a.codes)
}

// etcdUser identifies a caller in the same way as the etcd API: by auth token or by the common name
// of the client certificate. A caller with an invalid token has no permissions.
func (a *API) etcdUser(r *http.Request) (policy.Principal, error) {
	who, err := a.o.Core.Logins.Identify(a.o.Principal(r.Context()), strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer "))
	if err != nil {
		who = policy.Principal{}
	}
	return who, nil
}

// ConsulHandler serves the admin API on a Consul agent. member returns the components of this host's
// member, or an error that explains why the host cannot serve the route.
func ConsulHandler(identify func(*http.Request) (policy.Principal, error), member func(*api.Spec) (*Options, error)) http.Handler {
	return serveAdmin(&mux{http.NewServeMux(), api.Consul, identify, member}, nil)
}

// serveAdmin registers the routes below admintypes.AdminPrefix.
func serveAdmin(m *mux, codes *keyringCodes) *mux {
	for _, register := range []func(*mux){
		serveCluster, serveAccess, serveAudit, serveBackups, serveStandbys, serveKeys, serveKMS, serveEncryption,
		serveCAs, serveEnrollment, serveRotations, serveMigrations, serveCertificates, serveGrants, serveLog,
		servePrefixes, serveUsage, serveUndo, serveDiagnostics,
	} {
		register(m)
	}
	serveCodeSteps(m, api.KeyringCode, func(*call, admintypes.CodeStep) codeKeeper { return codes })
	m.refuseOtherModes()
	return m
}
