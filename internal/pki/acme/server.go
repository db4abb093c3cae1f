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
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
)

// Options configure a Server; all are required.
type Options struct {
	Authority *authority.Authority
	Core      *core.Core
	System    policy.Principal // the cluster itself, which writes the rows
	Secrets   authority.Secrets
	Env       authn.Env // clock, randomness and TLS of this member
	Log       *slog.Logger
	// Account returns the principal that records name for what an account has done.
	Account func(id string) policy.Principal
}

// Server is the ACME server of one member. It is safe for concurrent use.
type Server struct {
	o      Options
	proofs chan struct{} // proofs that are looked up at the same time
	dial   dialer

	rates   rates
	cleaned atomic.Int64 // Unix time of the last Clean
	looked  atomic.Int64 // and of the last one that looked for idle accounts
}

// New returns a server.
func New(o Options) *Server {
	return &Server{o: o, proofs: make(chan struct{}, maxProofs), dial: dialer{env: o.Env, http: "80", https: "443", allowed: reachable}}
}

// Now returns the member's time.
func (o *Options) Now() time.Time { return o.Env.Now() }

// Prefix is the path below which ServeHTTP serves: /acme/AUTHORITY/directory, and what that names.
const Prefix = "/acme/"

const (
	maxBody   = 64 << 10
	nonceLife = 15 * time.Minute
	// nonceAhead is how far the clock of the member that made a nonce may be ahead.
	nonceAhead   = 5 * time.Minute
	noncePurpose = "acme nonce"
	noncePlace   = "public port"
)

// call is one request.
type call struct {
	ctx      context.Context
	w        http.ResponseWriter
	r        *http.Request
	name     string // of the authority
	settings *Settings

	// Only of POST requests:
	message *signed
	key     *key
	account *account // nil: the request is signed by a key that it shows
	row     row      // of the account
}

// url returns the address of a resource, at the member that was asked.
func (c *call) url(path string) string { return "https://" + c.r.Host + Prefix + c.name + "/" + path }

// read reports whether a request only reads (POST-as-GET).
func (c *call) read() bool { return len(c.message.payload) == 0 }

// decode reads the payload. Members that it does not know are ignored, as RFC 8555 wants.
func (c *call) decode(v any) error {
	if err := json.Unmarshal(c.message.payload, v); err != nil {
		return malformed("the payload: " + err.Error())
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

// ServeHTTP answers ACME clients.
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

// audit writes a refusal to the audit log. kind is the type of the problem.
func (s *Server) audit(c *call, kind string) {
	s.o.Authority.Refuse(c.ctx, "acme request", c.r.RemoteAddr, fault.New(fault.Denied, kind))
}

var errOff = refusal(http.StatusNotFound, "malformed", "there is no ACME server here: an admin turns it on for an authority (holdfast ca acme NAME --on)")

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
		return refusal(http.StatusMethodNotAllowed, "malformed", "resources are read with signed POST requests (POST-as-GET)")
	}
	if err := s.addNonce(c); err != nil {
		return err
	}
	serve := map[string]func(*call, string) error{
		"new-account": s.newAccount, "account": s.serveAccount, "key-change": s.changeKey, "new-order": s.newOrder, "order": s.serveOrder,
		"authz": s.serveAuthorization, "challenge": s.serveChallenge, "certificate": s.serveCertificate, "revoke-cert": s.revoke,
	}[top]
	if serve == nil {
		return refusal(http.StatusNotFound, "malformed", "there is no such resource")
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
	for _, name := range c.settings.profiles() {
		form, _ := n.Policy.Form(name)
		profiles[name] = "extended key usages: " + form.Usages()
	}
	return c.answer(http.StatusOK, map[string]any{
		"newNonce": c.url("new-nonce"), "newAccount": c.url("new-account"), "newOrder": c.url("new-order"), "revokeCert": c.url("revoke-cert"),
		"keyChange": c.url("key-change"), "renewalInfo": c.url("renewal-info"), "meta": map[string]any{"externalAccountRequired": c.settings.External, "profiles": profiles},
	})
}

// addNonce gives the client a nonce for its next request: this member's time, sealed. Every member can open it.
func (s *Server) addNonce(c *call) error {
	nonce, err := s.o.Secrets.Seal(noncePurpose, noncePlace, binary.BigEndian.AppendUint64(nil, uint64(s.o.Now().Unix())))
	if err == nil {
		c.w.Header().Set("Replay-Nonce", encoding.EncodeToString(nonce))
	}
	return err
}

func badNonce(detail string) error { return refusal(http.StatusBadRequest, "badNonce", detail) }

// openNonce returns the row that uses a nonce up.
func (s *Server) openNonce(text string) (row, error) {
	nonce, err := encoding.DecodeString(text)
	if err != nil || len(nonce) > 200 {
		return row{}, badNonce("the nonce is none of this server")
	}
	at, err := s.o.Secrets.Open(noncePurpose, noncePlace, nonce)
	if err != nil || len(at) != 8 {
		return row{}, badNonce("the nonce is none of this server")
	}
	made := time.Unix(int64(binary.BigEndian.Uint64(at)), 0)
	if age := s.o.Now().Sub(made); age > nonceLife || age < -nonceAhead {
		return row{}, badNonce("the nonce is too old")
	}
	sum := sha256.Sum256(nonce)
	return row{key: nonceRows + moment(made) + "/" + hex.EncodeToString(sum[:16])}, nil
}

// authenticate reads the message, checks its signature, and uses its nonce up. A request that makes an account shows its key, one that revokes may
// do so.
func (s *Server) authenticate(c *call, showsKey, mayShowKey bool) error {
	if kind, _, _ := strings.Cut(c.r.Header.Get("Content-Type"), ";"); strings.TrimSpace(kind) != "application/jose+json" {
		return refusal(http.StatusUnsupportedMediaType, "malformed", "the type of the body has to be application/jose+json")
	}
	body, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, maxBody))
	if err != nil {
		return malformed("the body: " + err.Error())
	}
	if c.message, err = parseMessage(body); err != nil {
		return malformed(err.Error())
	}
	h := &c.message.header
	if u, err := url.Parse(h.URL); err != nil || u.Scheme != "https" || !strings.EqualFold(u.Host, c.r.Host) || u.Path != c.r.URL.Path || u.RawQuery != "" {
		return refusal(http.StatusForbidden, "unauthorized", "the request was signed for another URL than the one that it was sent to")
	}
	nonce, err := s.openNonce(h.Nonce)
	if err != nil {
		return err
	}
	switch {
	case h.JWK != nil && !showsKey && !mayShowKey:
		return malformed("the request has to name its account (kid), not to show a key (jwk)")
	case h.JWK == nil && showsKey:
		return malformed("a request for an account has to show its key (jwk)")
	case h.JWK != nil:
		if c.key, err = parseKey(h.JWK); err != nil {
			return badKey(err)
		}
		authority.Show(c.ctx, "ACME key "+c.key.thumbprint(), false)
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
		if c.show(a); a.Status != statusValid {
			return refusal(http.StatusUnauthorized, "unauthorized", "the account is "+a.Status)
		}
		if a.Day != "" { // an account that has never ordered is deleted later, and must leave no row
			s.o.Authority.Usage.NoteUse(c.row.key)
		}
	}
	if err := s.allow(c); err != nil {
		return err
	}
	if err := s.write(c.ctx, change{nonce, true}); errors.Is(err, errMeanwhile) {
		return badNonce("the nonce has been used")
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

// findAccount finds the account that a request names. The host does not count: the account may have been made at another member.
func (s *Server) findAccount(c *call, kid string) error {
	missing := refusal(http.StatusBadRequest, "accountDoesNotExist", "the authority has no such account: register it again")
	u, err := url.Parse(kid)
	if err != nil {
		return missing
	}
	id, ok := strings.CutPrefix(u.Path, Prefix+c.name+"/account/")
	if !ok || !validID(id) {
		return missing
	}
	authority.Show(c.ctx, authority.ACMEAccount+id, false)
	a := new(account)
	if c.row, err = s.read(c.ctx, accountRows+c.name+"/"+id, a); err != nil {
		return err
	}
	if c.row.revision == 0 {
		return missing
	}
	c.account, a.id = a, id
	c.key, err = parseKey(a.Key)
	return err
}

// newID returns a random name of a row.
func (s *Server) newID() (string, error) {
	b := make([]byte, 16)
	_, err := io.ReadFull(s.o.Env.Rand, b)
	return hex.EncodeToString(b), err
}

func validID(id string) bool {
	b, err := hex.DecodeString(id)
	return err == nil && len(b) == 16 && strings.ToLower(id) == id
}
