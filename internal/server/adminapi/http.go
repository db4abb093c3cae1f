package adminapi

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/est"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/subjects"
	"holdfast.dev/holdfast/internal/store/core"
)

// Options configure an API. All fields are required unless noted otherwise.
type Options struct {
	Authority *authority.Authority
	Core      *core.Core
	Member    uint64
	Now       func() time.Time
	Log       *slog.Logger
	// Principal returns the principal of a request's connection.
	Principal func(context.Context) policy.Principal
	// Keyring is this member's keyring, for recovery codes.
	Keyring keyring
	// Seal performs an authorized request on the keys of a member. It is nil if the members do not
	// authenticate each other.
	Seal func(context.Context, policy.Principal, admintypes.SealRequest) (admintypes.SealState, error)
	// Join adds this member to the cluster that issued the token. Join calls answer with the result
	// and then restarts the member.
	Join func(ctx context.Context, who policy.Principal, token string, answer func(admintypes.JoinedAnswer)) error
	// ForgetFormer records that the cluster that this one replaced in a failover is permanently
	// gone.
	ForgetFormer func(context.Context) error
	// SetReadOnly checks the caller's permission and the successor, and then applies the change.
	SetReadOnly func(context.Context, policy.Principal, admintypes.ReadOnlyChange) (index uint64, err error)
	// ACME serves ACME on the public port. If ACME is nil, ACME is disabled.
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
	// rotation. Both functions are nil if the members have no cluster secret.
	ReplaceSecret  func(ctx context.Context, who policy.Principal) (admintypes.SecretRotation, error)
	SecretReplaced func(ctx context.Context) (admintypes.SecretRotation, error)
	// Connected queries all members for their open connections.
	Connected func(ctx context.Context) (*admintypes.Connected, error)
	// Status returns a description of this member that can be encoded as JSON.
	Status func(ctx context.Context, who policy.Principal) (any, error)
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

// PublicHandler serves the routes that do not require a client certificate:
//
//	GET  /v1/root   the PEM root certificate; during a rotation, both roots, with the signing root first
//	POST /v1/join   JoinRequest -> JoinAnswer
//	GET  /v1/join   {"cluster": id}: the cluster that accepts new members at this address
//	GET  /v1/crl/NAME.crl   the DER CRL of a CA
//	GET  /v1/trust/NAME     pkitypes.Trust: the trust bundle for relying parties of a CA
//	GET  /v1/spiffe/NAME    the trust bundle in SPIFFE format
//	GET  /v1/renew  {"nonce": base64}, valid for a renewal within 30 seconds
//	POST /v1/renew  pkitypes.RenewRequest -> SignAnswer
//	POST /v1/check-in  pkitypes.CheckIn -> {}
//	POST /v1/sign   RequestBody -> SignAnswer: requires a request token or an OIDC token
//	     /acme/NAME/directory   the ACME server of a CA
//	     /.well-known/est/NAME/…   the EST server of a CA
//	POST /api/v1/cfssl/…    the cfssl API for grant holders: see cfsslRemote
//	GET  /livez     "ok"
func (a *API) PublicHandler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "ok\n") })
	mux.HandleFunc("GET /v1/root", func(w http.ResponseWriter, _ *http.Request) {
		roots := a.o.Authority.ClusterIssuers.PublicRoots()
		if len(roots) == 0 {
			writeFault(w, pkitypes.ErrNoAuthority)
			return
		}
		w.Header().Set("Content-Type", "application/x-pem-file")
		w.Write(certs.EncodeCertificates(roots...))
	})
	mux.HandleFunc("GET "+admintypes.PathJoin, func(w http.ResponseWriter, _ *http.Request) {
		answerJSON(w, admintypes.ClusterAnswer{Cluster: a.o.Authority.Cluster()}, nil)
	})
	mux.HandleFunc("POST "+admintypes.PathJoin, func(w http.ResponseWriter, r *http.Request) {
		var req pkitypes.JoinRequest
		if !readJSON(w, r, &req) {
			return
		}
		answer, err := a.o.Authority.Joining.Admit(r.Context(), req)
		if err != nil {
			a.o.Log.Warn("rejected a join request", "remote-addr", r.RemoteAddr, "error", err)
			a.o.Authority.AuditPublicRefusal(r.Context(), "join token use", r.RemoteAddr, err)
		}
		answerJSON(w, answer, err)
	})
	mux.HandleFunc("GET /v1/crl/{file}", a.serveCRL)
	a.handleRenewals(mux)
	mux.HandleFunc("GET /v1/spiffe/{name}", a.serveBundle)
	mux.HandleFunc("POST "+admintypes.PathRequest, a.serveRequest)
	if a.o.ACME != nil {
		mux.Handle(acme.Prefix, a.o.ACME)
	}
	mux.Handle(est.Prefix, est.New(a.o.Authority, a.o.Log))
	cfsslRemote{a.o.Authority, a.o.Now, a.o.Log}.register(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mux.ServeHTTP(w, r.WithContext(authority.WithPublicRequest(r.Context())))
	})
}

// AdminHandler serves the admin API on the data listeners, under /holdfast/v1/:
//
//	GET  status     the status of this member
//	GET  hashes     HashesAnswer: checksums of this member's entire state, by key space
//	GET  trust      pkitypes.Trust for the issuer of the caller's certificate
//	GET  connections   Connected
//	upgrade…        see serveUpgrades
//	POST tokens     {"ttl": seconds} -> {"token": text, "expires": time, "silent": {id: name}}
//	POST recovery   -> {"code": text}: a recovery code for this member's keyring, shown once
//	POST recovery/… two-phase variant: see serveCodeSteps
//	POST seal       SealRequest -> SealState
//	POST join       {"token": text} -> JoinedAnswer: moves this member from its unused cluster to the token's cluster
//	ca/…            see handleAuthorities and handleGrants for named CAs, and handleRotation for the cluster CA
//	ca/certificates…   see handleCertificates
//	credentials…    see handleCredentials
//	access…         see serveAccess
//	backup…         see backups.register
//	audit…          see audits.register
//	follow, standbys/…, read-only   see handleStandbys
func (a *API) AdminHandler() http.Handler {
	mux := http.NewServeMux()
	a.handleAuthorities(mux)
	a.handleCertificates(mux)
	a.handleGrants(mux)
	a.handleCredentials(mux)
	a.handleLog(mux)
	a.handleACME(mux)
	a.handleEST(mux)
	a.handleRotation(mux)
	a.handleSwarms(mux)
	a.handleImportExport(mux)
	a.handleStandbys(mux)
	serveAccess(mux, a.o.Principal, a.o.Subjects)
	mux.HandleFunc("GET "+admintypes.AdminPrefix+admintypes.PathStatus, func(w http.ResponseWriter, r *http.Request) {
		s, err := a.o.Status(r.Context(), a.o.Principal(r.Context()))
		answerJSON(w, s, err)
	})
	mux.HandleFunc("GET "+admintypes.AdminPrefix+admintypes.PathOwnTrust, a.serveOwnTrust)
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"connections", a.serveConnected)
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"hashes", a.serveHashes)
	serveUpgrades(mux, a.o.Principal, func() (*core.Core, error) { return a.o.Core, nil })
	backups{a.o.Principal, func() (*backup.Service, error) { return a.o.Backups, nil }, a.o.Log}.register(mux)
	audits{a.o.Principal, func() (*core.Core, *audit.Record, error) { return a.o.Core, a.o.Record, nil }}.register(mux)
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"tokens", func(w http.ResponseWriter, r *http.Request) {
		var req admintypes.TokenRequest
		if !readJSON(w, r, &req) {
			return
		}
		life := authority.TokenLifetime
		if req.TTL != 0 {
			life = time.Duration(req.TTL) * time.Second
		}
		token, err := a.o.Authority.Joining.CreateToken(r.Context(), a.o.Principal(r.Context()), life)
		if err != nil {
			answerJSON(w, nil, err)
			return
		}
		answer := admintypes.TokenAnswer{Token: token.Text(), Expires: a.o.Now().Add(life), Silent: map[string]string{}}
		for _, m := range a.o.Core.Membership.Disconnected() {
			if m.Name != "" {
				answer.Silent[fmt.Sprintf("%016x", m.ID)] = m.Name
			}
		}
		answerJSON(w, answer, nil)
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+admintypes.PathJoinCluster, a.serveJoinCluster)
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"gossip-key", a.serveGossipKey)
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"gossip-key", a.serveGossipRotation)
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"cluster-secret", a.serveSecretReplaced)
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"cluster-secret", a.serveReplaceSecret)
	serveSeal(mux, a.seal)
	serveCodeSteps(mux, pathRecovery, a.o.Principal, func() (codeKeeper, error) { return a.codes, nil })
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"recovery", func(w http.ResponseWriter, r *http.Request) {
		who := a.o.Principal(r.Context())
		err := a.o.Authority.Administer(who, policy.KeyRotate, actionRecovery, fmt.Sprintf("member %x", a.o.Member))
		if err != nil {
			answerJSON(w, nil, err)
			return
		}
		code, err := a.o.Keyring.AddRecovery()
		if err == nil {
			a.o.Log.Info("created a recovery code for the keyring", "by", who.String())
		}
		answerJSON(w, admintypes.RecoveryAnswer{Code: code}, err)
	})
	return mux
}

func readJSON(w http.ResponseWriter, r *http.Request, into any) bool {
	dec := json.NewDecoder(http.MaxBytesReader(w, r.Body, admintypes.MaxBody))
	dec.DisallowUnknownFields()
	if err := dec.Decode(into); err != nil {
		writeFault(w, pkitypes.ErrBadRequest.WithHint("invalid request body: %v", err))
		return false
	}
	return true
}

func answerJSON(w http.ResponseWriter, v any, err error) {
	if err != nil {
		writeFault(w, err)
		return
	}
	data, err := json.Marshal(v)
	if err != nil {
		writeFault(w, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Write(append(data, '\n'))
}

func writeFault(w http.ResponseWriter, err error) {
	f := fault.From(err)
	data, err := json.Marshal(admintypes.Problem{Kind: uint8(f.Kind), Error: f.Reason, Hint: f.Hint})
	if err != nil { // marshaling three plain fields cannot fail
		data = []byte("{}")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(f.Kind.HTTPStatus())
	w.Write(append(data, '\n'))
}
