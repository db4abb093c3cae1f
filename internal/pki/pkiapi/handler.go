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

// Options are what an API serves; all are required.
type Options struct {
	Authority *authority.Authority
	Now       func() time.Time
	Log       *slog.Logger
	// SendList answers a request with the revocation list of an authority.
	SendList func(w http.ResponseWriter, r *http.Request, name string)
}

// API serves signed objects. It is safe for concurrent use.
type API struct {
	o     Options
	turns chan struct{} // one request at a time signs or reads the issuers, so that strangers keep one processor busy at most

	mu      sync.Mutex
	issuers issuers
	answers map[question]answer
}

// New returns an API.
func New(o Options) *API {
	return &API{o: o, turns: make(chan struct{}, 1), answers: map[question]answer{}}
}

// The paths, which certificates contain.
const (
	pathLists   = "/crl/"
	pathIssuers = "/ca/"
	pathOCSP    = "/ocsp"
)

// ServeHTTP serves
//
//	GET  /crl/NAME.crl   the revocation list of an authority, DER; NAME.delta.crl is its delta list
//	GET  /ca/NAME.crt    its own certificate, DER
//	POST /ocsp           an OCSP request
//	GET  /ocsp/BASE64    the same
//
// It is no http.ServeMux, which redirects a path with two slashes: base64 may have them.
func (a *API) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	path, get := r.URL.Path, r.Method == http.MethodGet || r.Method == http.MethodHead
	name, list := strings.CutPrefix(path, pathLists)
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
		a.serveStatus(w, r)
	case list && get:
		a.o.SendList(w, r, name)
	case issuer && get:
		a.serveIssuer(w, r, own)
	case status || list || issuer:
		w.Header().Set("Allow", "GET, HEAD")
		http.Error(w, "this is only to be read", http.StatusMethodNotAllowed)
	default:
		http.Error(w, "here are /crl/NAME.crl, /ca/NAME.crt and /ocsp", http.StatusNotFound)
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

// refuse answers with an error in plain text.
func refuse(w http.ResponseWriter, err error) {
	f := fault.From(err)
	code := f.Kind.HTTPStatus()
	switch f.Kind {
	case fault.NotFound, fault.Unavailable:
	case fault.Conflict, fault.Unsupported: // The CA is not ready or not enabled: no file exists.
		code = http.StatusNotFound
	default: // A relying party cannot change its request. It can only try again later.
		code = http.StatusServiceUnavailable
	}
	http.Error(w, f.Reason, code)
}
