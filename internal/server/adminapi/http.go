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
	"holdfast.dev/holdfast/internal/store/core"
)

// Options are what an API serves; all are required.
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
	// Join makes this member one of the cluster that the token is of. It calls answer with the result, and then has the member started again.
	Join func(ctx context.Context, who policy.Principal, token string, answer func(admintypes.JoinedAnswer)) error
	// ForgetFormer says that the cluster that this one has taken over from never comes back.
	ForgetFormer func(context.Context) error
	// SetReadOnly checks the caller's permission and the successor, and makes the change.
	SetReadOnly func(context.Context, policy.Principal, admintypes.ReadOnlyChange) (index uint64, err error)
	// ACME serves ACME at the public port; nil: it is not served.
	ACME *acme.Server
	// Backups creates and schedules backups.
	Backups *backup.Service
	// Record is this member's audit record.
	Record *audit.Record
	// RotateGossipKey replaces the gossip key of all agents, or removes the former ones.
	RotateGossipKey func(ctx context.Context, finish bool) (admintypes.GossipRotation, error)
	// ReplaceSecret replaces the cluster secret, SecretReplaced tells how far that is. Nil: members have none.
	ReplaceSecret  func(ctx context.Context, who policy.Principal) (admintypes.SecretRotation, error)
	SecretReplaced func(ctx context.Context) (admintypes.SecretRotation, error)
	// Connected asks all members for their live connections.
	Connected func(ctx context.Context) (*admintypes.Connected, error)
	// Status returns a description of this member that can be encoded as JSON.
	Status func(ctx context.Context, who policy.Principal) (any, error)
}

// API is the administration of one member. Safe for concurrent use.
type API struct {
	o     Options
	codes keyringCodes
	lists chan struct{} // slots for sending large revocation lists to clients without a certificate
}

// New returns the administration of a member.
func New(o Options) *API {
	return &API{o: o, codes: keyringCodes{o: &o}, lists: make(chan struct{}, listTurns)}
}

// listTurns is how many large revocation lists are sent to clients without a certificate at the same time.
const listTurns = 4

const actionRecovery = "recovery code create"

// PublicHandler serves requests that need no certificate:
//
//	GET  /v1/root   the root certificate, PEM; while it is replaced, both, the one that signs first
//	POST /v1/join   JoinRequest -> JoinAnswer
//	GET  /v1/join   {"cluster": id}: which cluster takes members in here
//	GET  /v1/crl/NAME.crl   the revocation list of an authority, DER
//	GET  /v1/trust/NAME     pkitypes.Trust: what relying parties of an authority trust
//	GET  /v1/spiffe/NAME    the same as a SPIFFE bundle
//	GET  /v1/renew  {"nonce": base64}, for a renewal within half a minute
//	POST /v1/renew  pkitypes.RenewRequest -> SignAnswer
//	POST /v1/check-in  pkitypes.CheckIn -> {}
//	POST /v1/sign   RequestBody -> SignAnswer: needs a request token or an OIDC token
//	     /acme/NAME/directory   the ACME server of an authority
//	     /.well-known/est/NAME/…   the EST server of an authority
//	POST /api/v1/cfssl/…    cfssl's API for the holder of a grant: see cfsslRemote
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
			a.o.Log.Warn("refused a joining member", "remote-addr", r.RemoteAddr, "error", err)
			a.o.Authority.Refuse(r.Context(), "join token use", r.RemoteAddr, err)
		}
		answerJSON(w, answer, err)
	})
	mux.HandleFunc("GET /v1/crl/{file}", a.serveList)
	a.handleRenewals(mux)
	mux.HandleFunc("GET /v1/spiffe/{name}", a.serveBundle)
	mux.HandleFunc("POST "+admintypes.PathRequest, a.serveRequest)
	if a.o.ACME != nil {
		mux.Handle(acme.Prefix, a.o.ACME)
	}
	mux.Handle(est.Prefix, est.New(a.o.Authority, a.o.Log))
	cfsslRemote{a.o.Authority, a.o.Now, a.o.Log}.register(mux)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mux.ServeHTTP(w, r.WithContext(authority.PublicRequest(r.Context())))
	})
}

// AdminHandler serves the administration on the data listeners, under /holdfast/v1/:
//
//	GET  status     the status of this member
//	GET  hashes     HashesAnswer: checksums over the whole state of this member, by space
//	GET  trust      pkitypes.Trust of the issuer of the caller's certificate
//	GET  connections   Connected
//	upgrade…        see serveUpgrades
//	POST tokens     {"ttl": seconds} -> {"token": text, "expires": time, "silent": {id: name}}
//	POST recovery   -> {"code": text}: a recovery code for this member's keyring, shown once
//	POST recovery/… the same in steps: see serveCodeSteps
//	POST join       {"token": text} -> JoinedAnswer: this member, whose cluster nobody has used, goes over to the cluster of the token
//	ca/…            named authorities: see handleAuthorities and handleGrants; the cluster's own: see handleRotation
//	credentials…    see handleCredentials
//	backup…         see backups.register
//	audit…          see audits.register
//	follow, standbys/…, read-only   see handleStandbys
func (a *API) AdminHandler() http.Handler {
	mux := http.NewServeMux()
	a.handleAuthorities(mux)
	a.handleGrants(mux)
	a.handleCredentials(mux)
	a.handleLog(mux)
	a.handleACME(mux)
	a.handleEST(mux)
	a.handleRotation(mux)
	a.handleSwarms(mux)
	a.handleMoves(mux)
	a.handleStandbys(mux)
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
		life := authority.TokenLife
		if req.TTL != 0 {
			life = time.Duration(req.TTL) * time.Second
		}
		token, err := a.o.Authority.Joining.CreateToken(r.Context(), a.o.Principal(r.Context()), life)
		if err != nil {
			answerJSON(w, nil, err)
			return
		}
		answer := admintypes.TokenAnswer{Token: token.Text(), Expires: a.o.Now().Add(life), Silent: map[string]string{}}
		for _, m := range a.o.Core.Membership.Silent() {
			if m.Name != "" {
				answer.Silent[fmt.Sprintf("%016x", m.ID)] = m.Name
			}
		}
		answerJSON(w, answer, nil)
	})
	mux.HandleFunc("POST "+admintypes.AdminPrefix+admintypes.PathGoOver, a.serveGoOver)
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"gossip-key", a.serveGossipKey)
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"gossip-key", a.serveGossipRotation)
	mux.HandleFunc("GET "+admintypes.AdminPrefix+"cluster-secret", a.serveSecretReplaced)
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"cluster-secret", a.serveReplaceSecret)
	serveCodeSteps(mux, "recovery", a.o.Principal, func() (codeKeeper, error) { return &a.codes, nil })
	mux.HandleFunc("POST "+admintypes.AdminPrefix+"recovery", func(w http.ResponseWriter, r *http.Request) {
		who := a.o.Principal(r.Context())
		err := a.o.Authority.Administer(who, actionRecovery, fmt.Sprintf("member %x", a.o.Member))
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
		writeFault(w, pkitypes.ErrBadRequest.WithHint("the body: %v", err))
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
	if err != nil { // three plain fields always marshal
		data = []byte("{}")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(f.Kind.HTTPStatus())
	w.Write(append(data, '\n'))
}
