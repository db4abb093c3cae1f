package acme

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/egress"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
)

// Options configures a Server. All fields are required.
type Options struct {
	Authority *authority.Authority
	Core      *core.Core
	System    policy.Principal // the cluster's own principal, used to write rows
	Secrets   caspace.Secrets
	Env       authn.Env // this member's clock, random source and TLS settings
	Log       *slog.Logger
	// Account returns the principal under which an account's actions are recorded.
	Account func(id string) policy.Principal
}

// Server is the ACME server of one member. It is safe for concurrent use.
type Server struct {
	space           caspace.Space
	o               Options
	validationSlots chan struct{} // semaphore that limits concurrent validations
	dial            dialer

	rates        rates
	dormant      sync.Map     // from CA name to dormantCount
	lastClean    atomic.Int64 // Unix time of the last Clean
	lastIdleScan atomic.Int64 // Unix time of the last scan for idle accounts
}

// New returns an ACME server.
func New(o Options) *Server {
	return &Server{o: o, space: caspace.Space{Core: o.Core, System: o.System}, validationSlots: make(chan struct{}, maxValidations), dial: dialer{env: o.Env, http: "80", https: "443", allowed: egress.Reachable}}
}

// Now returns the current time according to the member's clock.
func (o *Options) Now() time.Time { return o.Env.Now() }

// Prefix is the path prefix of all ACME resources. The directory of a CA is at
// /acme/AUTHORITY/directory.
const Prefix = "/acme/"

const (
	maxBody  = 64 << 10
	nonceTTL = 15 * time.Minute
	// nonceAhead is how far ahead the clock of the member that issued a nonce may be.
	nonceAhead   = 5 * time.Minute
	noncePurpose = "acme nonce"
	noncePlace   = "public port"
)

// call holds the state of one request.
type call struct {
	ctx      context.Context
	w        http.ResponseWriter
	r        *http.Request
	name     string // name of the CA
	settings *pkitypes.ACMESettings

	// The following fields are set only for POST requests.
	message *signed
	key     *key
	account *account // nil if the request is signed with an embedded JWK
	row     row      // the account's row
}

// url returns the URL of a resource on the host that the request was sent to.
func (c *call) url(path string) string { return "https://" + c.r.Host + Prefix + c.name + "/" + path }

// isPostAsGet reports whether the request is a POST-as-GET.
func (c *call) isPostAsGet() bool { return len(c.message.payload) == 0 }

// decode unmarshals the payload into v. Unknown fields are ignored, as RFC 8555 requires.
func (c *call) decode(v any) error {
	if err := json.Unmarshal(c.message.payload, v); err != nil {
		return malformed("invalid payload: " + err.Error())
	}
	return nil
}

func (c *call) answer(status int, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	c.w.Header().Set("Content-Type", "application/json")
	c.w.WriteHeader(status)
	c.w.Write(append(data, '\n'))
	return nil
}

// ServeHTTP handles ACME requests.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, path, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, Prefix), "/")
	c := &call{ctx: r.Context(), w: w, r: r, name: name}
	w.Header().Set("Cache-Control", "no-store")
	err := s.serve(c, path)
	if err == nil {
		return
	}
	p := problemOf(err, "malformed")
	if p.Status >= http.StatusInternalServerError {
		s.o.Log.Warn("an ACME request failed", "authority", name, "remote-addr", r.RemoteAddr, "error", err)
	} else {
		s.o.Log.Info("refused an ACME request", "authority", name, "remote-addr", r.RemoteAddr, "type", strings.TrimPrefix(p.Type, problemPrefix), "reason", p.Detail)
	}
	if kind := strings.TrimPrefix(p.Type, problemPrefix); kind != "badNonce" && p.Status < http.StatusInternalServerError {
		s.audit(c, kind)
	}
	p.write(w)
}

// audit writes a rejected request to the audit log. kind is the problem type.
func (s *Server) audit(c *call, kind string) {
	s.o.Authority.AuditPublicRefusal(c.ctx, "acme request", c.r.RemoteAddr, fault.New(fault.Denied, kind))
}

var errOff = refusal(http.StatusNotFound, "malformed", "ACME is not enabled at this URL; ask an admin to enable it for the CA (holdfast ca acme NAME --on)")

func (s *Server) serve(c *call, path string) (err error) {
	if c.settings, _, err = s.settings(c.ctx, c.name); err != nil {
		return err
	}
	if !c.settings.On {
		return errOff
	}
	h := c.w.Header()
	h.Set("Link", "<"+c.url("directory")+`>;rel="index"`)
	top, rest, _ := strings.Cut(path, "/")
	if get := c.r.Method == http.MethodGet || c.r.Method == http.MethodHead; get {
		switch {
		case path == "directory":
			return s.serveDirectory(c)
		case path == "new-nonce":
			if err := s.addNonce(c); err != nil {
				return err
			}
			if c.r.Method == http.MethodGet {
				c.w.WriteHeader(http.StatusNoContent)
			}
			return nil
		case top == "renewal-info":
			return s.serveRenewalInfo(c, rest)
		}
	}
	if c.r.Method != http.MethodPost {
		h.Set("Allow", "POST")
		return refusal(http.StatusMethodNotAllowed, "malformed", "use a signed POST request (POST-as-GET) to read this resource")
	}
	if err := s.addNonce(c); err != nil {
		return err
	}
	serve := map[string]func(*call, string) error{
		"new-account": s.newAccount, "account": s.serveAccount, "key-change": s.changeKey, "new-order": s.newOrder, "order": s.serveOrder,
		"authz": s.serveAuthorization, "challenge": s.serveChallenge, "certificate": s.serveCertificate, "revoke-cert": s.revoke,
	}[top]
	if serve == nil {
		return refusal(http.StatusNotFound, "malformed", "resource not found")
	}
	if err := s.authenticate(c, top == "new-account", top == "revoke-cert"); err != nil {
		return err
	}
	return serve(c, rest)
}

func (s *Server) serveDirectory(c *call) error {
	n, err := s.o.Authority.Directory.Lookup(c.ctx, c.name)
	if err != nil {
		return err
	}
	profiles := map[string]string{}
	for _, name := range c.settings.Offered() {
		form, _ := n.Policy.Form(name)
		profiles[name] = "extended key usages: " + form.Usages()
	}
	return c.answer(http.StatusOK, map[string]any{
		"newNonce": c.url("new-nonce"), "newAccount": c.url("new-account"), "newOrder": c.url("new-order"), "revokeCert": c.url("revoke-cert"),
		"keyChange": c.url("key-change"), "renewalInfo": c.url("renewal-info"), "meta": map[string]any{"externalAccountRequired": c.settings.External, "profiles": profiles},
	})
}

// addNonce sets the nonce for the client's next request. The nonce is the current time encrypted
// with the cluster secret, so any member can verify it.
func (s *Server) addNonce(c *call) error {
	nonce, err := s.o.Secrets.Seal(noncePurpose, noncePlace, binary.BigEndian.AppendUint64(nil, uint64(s.o.Now().Unix())))
	if err == nil {
		c.w.Header().Set("Replay-Nonce", encoding.EncodeToString(nonce))
	}
	return err
}

func badNonce(detail string) error { return refusal(http.StatusBadRequest, "badNonce", detail) }

// openNonce verifies a nonce and returns the row whose creation marks it as used.
func (s *Server) openNonce(text string) (row, error) {
	nonce, err := encoding.DecodeString(text)
	if err != nil || len(nonce) > 200 {
		return row{}, badNonce("the nonce was not issued by this server")
	}
	at, err := s.o.Secrets.Open(noncePurpose, noncePlace, nonce)
	if err != nil || len(at) != 8 {
		return row{}, badNonce("the nonce was not issued by this server")
	}
	made := time.Unix(int64(binary.BigEndian.Uint64(at)), 0)
	if age := s.o.Now().Sub(made); age > nonceTTL || age < -nonceAhead {
		return row{}, badNonce("the nonce has expired")
	}
	sum := sha256.Sum256(nonce)
	return row{key: caspace.ACMENonceRows + timeKey(made) + "/" + hex.EncodeToString(sum[:16])}, nil
}

// authenticate parses the request's JWS, verifies its signature and consumes its nonce. A
// new-account request must embed its key as a JWK, and a revocation request may do so.
func (s *Server) authenticate(c *call, requireJWK, allowJWK bool) error {
	if kind, _, _ := strings.Cut(c.r.Header.Get("Content-Type"), ";"); strings.TrimSpace(kind) != "application/jose+json" {
		return refusal(http.StatusUnsupportedMediaType, "malformed", "Content-Type must be application/jose+json")
	}
	body, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, maxBody))
	if err != nil {
		return malformed("cannot read the request body: " + err.Error())
	}
	if c.message, err = parseMessage(body); err != nil {
		return malformed(err.Error())
	}
	h := &c.message.header
	if u, err := url.Parse(h.URL); err != nil || u.Scheme != "https" || !strings.EqualFold(u.Host, c.r.Host) || u.Path != c.r.URL.Path || u.RawQuery != "" {
		return refusal(http.StatusForbidden, "unauthorized", "the url in the JWS header does not match the request URL")
	}
	nonce, err := s.openNonce(h.Nonce)
	if err != nil {
		return err
	}
	switch {
	case h.JWK != nil && !requireJWK && !allowJWK:
		return malformed("this request must identify its account with kid instead of jwk")
	case h.JWK == nil && requireJWK:
		return malformed("a new-account request must include its key as jwk")
	case h.JWK != nil:
		if c.key, err = parseKey(h.JWK); err != nil {
			return badKey(err)
		}
		authority.NoteCredential(c.ctx, "ACME key "+c.key.thumbprint(), false)
	default:
		if err := s.findAccount(c, h.KID); err != nil {
			return err
		}
	}
	if err := c.message.verify(c.key); errors.Is(err, errAlgorithm) {
		p := refusal(http.StatusBadRequest, "badSignatureAlgorithm", err.Error())
		p.Algorithms = algorithms()
		return p
	} else if err != nil {
		return malformed(err.Error())
	}
	if a := c.account; a != nil {
		if c.auditAccount(a); a.Status != statusValid {
			return refusal(http.StatusUnauthorized, "unauthorized", "the account is "+a.Status)
		}
		if a.Day != "" { // an account without orders is deleted later and must not leave a usage row behind
			s.o.Authority.Usage.NoteUse(c.row.key)
		}
	}
	if err := s.allow(c); err != nil {
		return err
	}
	if err := s.write(c.ctx, change{nonce, true}); errors.Is(err, errConcurrentUpdate) {
		return badNonce("the nonce has already been used")
	} else if err != nil {
		return err
	}
	return nil
}

func badKey(err error) error {
	text := err.Error()
	if f := fault.From(err); f.Kind != fault.Internal && f.Hint != "" {
		text += ": " + f.Hint
	}
	return refusal(http.StatusBadRequest, "badPublicKey", text)
}

// findAccount loads the account identified by kid. The host in the URL is ignored, because the
// account may have been created on another member.
func (s *Server) findAccount(c *call, kid string) error {
	missing := refusal(http.StatusBadRequest, "accountDoesNotExist", "the account does not exist at this CA; register it again")
	u, err := url.Parse(kid)
	if err != nil {
		return missing
	}
	id, ok := strings.CutPrefix(u.Path, Prefix+c.name+"/account/")
	if !ok || !validID(id) {
		return missing
	}
	authority.NoteCredential(c.ctx, authority.ACMEAccount+id, false)
	a := new(account)
	if c.row, err = s.read(c.ctx, caspace.ACMEAccountRows+c.name+"/"+id, a); err != nil {
		return err
	}
	if c.row.revision == 0 {
		return missing
	}
	c.account, a.id = a, id
	c.key, err = parseKey(a.Key)
	return err
}

// newID returns a random ID.
func (s *Server) newID() (string, error) {
	b := make([]byte, 16)
	_, err := io.ReadFull(s.o.Env.Rand, b)
	return hex.EncodeToString(b), err
}

func validID(id string) bool {
	b, err := hex.DecodeString(id)
	return err == nil && len(b) == 16 && strings.ToLower(id) == id
}
