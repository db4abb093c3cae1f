package est

import (
	"encoding/base64"
	"errors"
	"io"
	"log/slog"
	"mime"
	"net/http"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// Prefix is the path prefix of all EST operations: /.well-known/est/AUTHORITY/OPERATION. The
// AUTHORITY segment is optional.
const Prefix = "/.well-known/est/"

const maxBody = 64 << 10

const (
	typeRequest      = "application/pkcs10"
	typeCertificates = "application/pkcs7-mime; smime-type=certs-only"
	typeAttributes   = "application/csrattrs"
)

// Server is the EST server of one member. It is safe for concurrent use.
type Server struct {
	authority *authority.Authority
	log       *slog.Logger
}

// New returns an EST server.
func New(a *authority.Authority, log *slog.Logger) *Server { return &Server{a, log} }

// Errors returned for invalid requests.
var (
	errOperation = fault.New(fault.NotFound, "unsupported EST operation")
	errType      = fault.New(fault.Unsupported, "Content-Type must be "+typeRequest)
	errBody      = fault.New(fault.Invalid, "the body is not a base64-encoded PKCS #10 CSR in DER format")
	errMethod    = fault.New(fault.Unsupported, "the HTTP method is not allowed for this operation")
	errLarge     = fault.New(fault.OutOfRange, "the request is too large")
)

// call holds the state of one request.
type call struct {
	w    http.ResponseWriter
	r    *http.Request
	name string // name of the CA; empty if the path omits it
}

// ServeHTTP handles EST requests.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{w: w, r: r}
	operation := strings.TrimPrefix(r.URL.Path, Prefix)
	if name, rest, ok := strings.Cut(operation, "/"); ok {
		c.name, operation = name, rest
	}
	w.Header().Set("Cache-Control", "no-store")
	kind, data, err := s.serve(c, operation)
	if err != nil {
		s.refuse(c, operation, err)
		return
	}
	// RFC 8951 drops the Content-Transfer-Encoding header, but older clients require it.
	body := base64.StdEncoding.EncodeToString(data)
	w.Header().Set("Content-Type", kind)
	w.Header().Set("Content-Transfer-Encoding", "base64")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	// strongSwan 5.9 reads the body with a single call, so the body must be one TLS record. After a
	// flush, net/http passes it on in one piece. The client notices a failed write.
	_ = http.NewResponseController(w).Flush()
	_, _ = w.Write([]byte(body))
}

func (s *Server) serve(c *call, operation string) (kind string, data []byte, err error) {
	method, answer := http.MethodGet, s.certificates
	switch operation {
	case "cacerts":
	case "csrattrs":
		answer = s.attributes
	case "simpleenroll":
		method, answer = http.MethodPost, s.enrol
	case "simplereenroll":
		method, answer = http.MethodPost, s.renew
	case "serverkeygen", "fullcmc":
		return "", nil, errOperation.WithHint("%s is not supported; generate the key on the device and send a CSR to simpleenroll", operation)
	default:
		return "", nil, errOperation.WithHint("use %sNAME/ followed by cacerts, csrattrs, simpleenroll or simplereenroll", Prefix)
	}
	if c.r.Method != method && (method != http.MethodGet || c.r.Method != http.MethodHead) {
		c.w.Header().Set("Allow", method)
		return "", nil, errMethod.WithHint("use %s", method)
	}
	return answer(c)
}

// lookupCA returns the CA for a request that does not require authentication.
func (s *Server) lookupCA(c *call) (n *authority.CA, err error) {
	if c.name == "" {
		if c.name, err = s.authority.EST.OnlyEST(c.r.Context()); err != nil {
			return nil, err
		}
	}
	return s.authority.EST.ServedByEST(c.r.Context(), c.name)
}

func (s *Server) certificates(c *call) (string, []byte, error) {
	n, err := s.lookupCA(c)
	if err != nil {
		return "", nil, err
	}
	trusted, err := s.authority.Directory.Anchors(c.r.Context(), n)
	if err != nil {
		return "", nil, err
	}
	data, err := encodeCertificates(trusted)
	return typeCertificates, data, err
}

func (s *Server) attributes(c *call) (string, []byte, error) {
	n, err := s.lookupCA(c)
	if err != nil {
		return "", nil, err
	}
	data, err := encodeAttributes(&n.Policy)
	return typeAttributes, data, err
}

// enrol handles simpleenroll, which issues an initial certificate.
func (s *Server) enrol(c *call) (string, []byte, error) {
	csr, err := readRequest(c)
	if err != nil {
		return "", nil, err
	}
	if token, ok, err := tokenOf(c.r); ok || err != nil {
		return s.withToken(c, token, csr, err)
	}
	shown := authn.UnverifiedCertFromContext(c.r.Context())
	if shown == nil {
		return "", nil, errNoCredentials()
	}
	if c.name == "" {
		if c.name, err = s.authority.EST.OnlyEST(c.r.Context()); err != nil {
			return "", nil, err
		}
	}
	return issued(s.authority.EST.EnrolHolder(c.r.Context(), c.name, shown, csr))
}

// renew handles simplereenroll, which replaces the certificate that the client presents. A client
// that no longer has a certificate can authenticate with a token, as for simpleenroll.
func (s *Server) renew(c *call) (string, []byte, error) {
	csr, err := readRequest(c)
	if err != nil {
		return "", nil, err
	}
	if shown := authn.UnverifiedCertFromContext(c.r.Context()); shown != nil {
		return issued(s.authority.EST.RenewPresented(c.r.Context(), c.name, shown, csr))
	}
	token, ok, err := tokenOf(c.r)
	if !ok && err == nil {
		err = errNoCredentials()
	}
	return s.withToken(c, token, csr, err)
}

func (s *Server) withToken(c *call, token certs.Token, csr []byte, err error) (string, []byte, error) {
	if err != nil {
		return "", nil, err
	}
	return issued(s.authority.EST.EnrolWithToken(c.r.Context(), c.name, token, csr))
}

// issued returns the response for an issued certificate. As RFC 7030 requires, the response
// contains only that certificate. Clients obtain the issuer certificates from cacerts.
func issued(signed *authority.Signed, err error) (string, []byte, error) {
	if err != nil {
		return "", nil, err
	}
	data, err := encodeCertificates(signed.Chain[:1])
	return typeCertificates, data, err
}

func errNoCredentials() error {
	return pkitypes.ErrNoCredential.WithHint("send a token from `holdfast ca grant` as the HTTP basic authentication password (the user name is ignored), or present a client certificate")
}

// tokenOf returns the request token that was sent as the HTTP basic authentication password. ok is
// false if there is no password.
func tokenOf(r *http.Request) (token certs.Token, ok bool, err error) {
	header := r.Header.Get("Authorization")
	if header == "" {
		return token, false, nil
	}
	_, password, ok := r.BasicAuth()
	if !ok {
		authority.NoteCredential(r.Context(), "malformed Authorization header", false)
		return token, false, pkitypes.ErrNoCredential.WithHint("the Authorization header must use basic authentication")
	}
	if token, err = certs.ParseRequestPassword(password); err != nil {
		authority.NoteCredential(r.Context(), "malformed request token", false)
		return token, false, pkitypes.ErrNoGrant.WithHint("invalid password: %v", err)
	}
	return token, true, nil
}

// readRequest returns the DER-encoded CSR from the request body, after verifying its channel
// binding.
func readRequest(c *call) ([]byte, error) {
	if kind, _, err := mime.ParseMediaType(c.r.Header.Get("Content-Type")); err != nil || kind != typeRequest {
		return nil, errType
	}
	body, err := io.ReadAll(http.MaxBytesReader(c.w, c.r.Body, maxBody))
	if large := new(http.MaxBytesError); errors.As(err, &large) {
		return nil, errLarge.WithHint("the limit is %d bytes", maxBody)
	} else if err != nil {
		return nil, errBody.WithHint("%v", err)
	}
	der, err := decodeBody(body)
	if err == nil {
		err = checkBinding(der, c.r.TLS)
	}
	return der, err
}

// decodeBody decodes base64 and ignores whitespace, as RFC 8951 requires.
func decodeBody(body []byte) ([]byte, error) {
	text := string(body)
	if strings.HasPrefix(text, "-----BEGIN") {
		return nil, errBody.WithHint("the CSR is in PEM format; convert it with: openssl req -in FILE -outform DER | openssl base64")
	}
	der, err := base64.StdEncoding.DecodeString(strings.Map(func(r rune) rune {
		if strings.ContainsRune(" \t\r\n", r) {
			return -1
		}
		return r
	}, text))
	if err != nil || len(der) == 0 {
		return nil, errBody.WithHint("encode the CSR with: openssl req -in FILE -outform DER | openssl base64")
	}
	return der, nil
}

// refuse writes a human-readable plain-text error response.
func (s *Server) refuse(c *call, operation string, err error) {
	f, h := fault.From(err), c.w.Header()
	s.authority.AuditPublicRefusal(c.r.Context(), "est request", c.r.RemoteAddr, err)
	status := statusOf(f)
	text := f.Reason
	if f.Hint != "" {
		text += ": " + f.Hint
	}
	switch status {
	case http.StatusInternalServerError:
		s.log.Warn("an EST request failed", "authority", c.name, "operation", operation, "remote-addr", c.r.RemoteAddr, "error", err)
	case http.StatusUnauthorized:
		h.Set("WWW-Authenticate", `Basic realm="holdfast"`)
	case http.StatusServiceUnavailable, http.StatusTooManyRequests:
		h.Set("Retry-After", "5")
	}
	if status != http.StatusInternalServerError {
		s.log.Info("refused an EST request", "authority", c.name, "operation", operation, "remote-addr", c.r.RemoteAddr, "status", status, "reason", text)
	}
	h.Set("Content-Type", "text/plain; charset=utf-8")
	c.w.WriteHeader(status)
	io.WriteString(c.w, text+"\n") // the client notices a failed write
}

func statusOf(f *fault.Error) int {
	switch {
	case errors.Is(f, errType):
		return http.StatusUnsupportedMediaType
	case errors.Is(f, errMethod):
		return http.StatusMethodNotAllowed
	case errors.Is(f, errLarge):
		return http.StatusRequestEntityTooLarge
	case errors.Is(f, pkitypes.ErrNoGrant):
		return http.StatusUnauthorized
	}
	if f.Kind == fault.Conflict || f.Kind == fault.Unsupported {
		return http.StatusBadRequest // EST clients have always received 400 for these kinds.
	}
	return f.Kind.HTTPStatus()
}
