package pkiapi

import (
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/pki/authority"
)

// Options configures an API. All fields are required.
type Options struct {
	Authority *authority.Authority
	Now       func() time.Time
	Log       *slog.Logger
	// SendCRL writes the CRL of the named CA as the response to a request.
	SendCRL func(w http.ResponseWriter, r *http.Request, name string)
}

// API serves signed objects. It is safe for concurrent use.
type API struct {
	o        Options
	signSlot chan struct{} // semaphore for signing and loading issuers; limits clients to one CPU

	mu      sync.Mutex
	issuers issuers
	answers map[ocspQuery]answer
}

// New returns an API.
func New(o Options) *API {
	return &API{o: o, signSlot: make(chan struct{}, 1), answers: map[ocspQuery]answer{}}
}

// URL paths. They are embedded in certificates.
const (
	pathCRLs    = "/crl/"
	pathIssuers = "/ca/"
	pathOCSP    = "/ocsp"
)

// ServeHTTP serves the following routes:
//
//	GET  /crl/NAME.crl   the CRL of a CA, in DER; NAME.delta.crl is the delta CRL
//	GET  /ca/NAME.crt    the certificate of a CA, in DER
//	POST /ocsp           an OCSP request in the body
//	GET  /ocsp/BASE64    an OCSP request in the path
//
// It does not use http.ServeMux, which redirects paths that contain a double slash, as base64 may.
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path, get := r.URL.Path, r.Method == http.MethodGet || r.Method == http.MethodHead
	name, list := strings.CutPrefix(path, pathCRLs)
	if list {
		name, list = strings.CutSuffix(name, ".crl")
	}
	own, issuer := strings.CutPrefix(path, pathIssuers)
	if issuer {
		own, issuer = strings.CutSuffix(own, ".crt")
	}
	status := path == pathOCSP || strings.HasPrefix(path, pathOCSP+"/")
	switch {
	case status && (get || r.Method == http.MethodPost):
		a.serveOCSP(w, r)
	case list && get:
		a.o.SendCRL(w, r, name)
	case issuer && get:
		a.serveIssuer(w, r, own)
	case status || list || issuer:
		allow := "GET, HEAD"
		if status {
			allow += ", POST"
		}
		w.Header().Set("Allow", allow)
		http.Error(w, "method not allowed: this resource is read-only", http.StatusMethodNotAllowed)
	default:
		http.Error(w, "not found: this port serves /crl/NAME.crl, /ca/NAME.crt and /ocsp", http.StatusNotFound)
	}
}

func (a *API) serveIssuer(w http.ResponseWriter, r *http.Request, name string) {
	t, err := a.o.Authority.Responder.Certificate(r.Context(), a.o.Authority.Directory.NameAt(r.Context(), name, r.URL.Path))
	if err != nil {
		refuse(w, err)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/pkix-cert")
	h.Set("Cache-Control", "max-age=3600")
	http.ServeContent(w, r, "", t.NotBefore, strings.NewReader(string(t.Raw)))
}

// refuse writes a plain-text error response.
func refuse(w http.ResponseWriter, err error) {
	f := fault.From(err)
	code := f.Kind.HTTPStatus()
	switch f.Kind {
	case fault.NotFound, fault.Unavailable:
	case fault.Conflict, fault.Unsupported: // The CA is not ready or not enabled, so the file does not exist.
		code = http.StatusNotFound
	default: // A relying party cannot change its request. It can only try again later.
		code = http.StatusServiceUnavailable
	}
	http.Error(w, f.Reason, code)
}
