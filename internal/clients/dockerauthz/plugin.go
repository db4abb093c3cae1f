package dockerauthz

import (
	"cmp"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/certs"
)

// Options configures a Plugin. All fields are required.
type Options struct {
	Revoked func(leaf *x509.Certificate) error // returns nil if the certificate is not revoked
	Now     func() time.Time
	Log     *slog.Logger
}

// Plugin authorizes requests to a Docker Engine. It is safe for concurrent use.
type Plugin struct {
	o     Options
	rules atomic.Pointer[Rules]
}

// New returns a plugin that has no rules yet.
func New(o Options) *Plugin { return &Plugin{o: o} }

// SetRules replaces the rules. If r is nil, every client with a valid certificate has full access.
func (p *Plugin) SetRules(r *Rules) { p.rules.Store(r) }

// request holds the fields of dockerd's authorization request that the plugin uses.
type request struct {
	User                    string // common name
	UserAuthNMethod         string // "TLS" or empty
	RequestMethod           string
	RequestURI              string   `json:"RequestUri"`
	RequestPeerCertificates [][]byte // PEM, leaf first
}

type response struct {
	Allow bool
	Msg   string `json:",omitempty"`
}

const (
	mediaType = "application/vnd.docker.plugins.v1.2+json"
	// maxRequestSize limits the size of an authorization request. dockerd includes base64-encoded
	// request bodies of up to 1 MiB.
	maxRequestSize = 8 << 20
)

// Handler serves dockerd's protocol for authorization plugins.
func (p *Plugin) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /Plugin.Activate", func(w http.ResponseWriter, _ *http.Request) {
		reply(w, map[string][]string{"Implements": {"authz"}})
	})
	mux.HandleFunc("POST /AuthZPlugin.AuthZReq", func(w http.ResponseWriter, r *http.Request) {
		var q request
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequestSize)).Decode(&q); err != nil {
			p.o.Log.Error("the authorization request from dockerd cannot be read", "error", err)
			reply(w, response{Msg: "the authorization request from dockerd cannot be read: " + err.Error()})
			return
		}
		reply(w, p.decide(q))
	})
	mux.HandleFunc("POST /AuthZPlugin.AuthZRes", func(w http.ResponseWriter, r *http.Request) { // the request has already been authorized
		io.Copy(io.Discard, r.Body) // dockerd waits for its question to be read
		reply(w, response{Allow: true})
	})
	return mux
}

func reply(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", mediaType)
	json.NewEncoder(w).Encode(v) // dockerd refuses a request without an answer
}

// decide authorizes one request. It logs the decision, except for allowed read-only requests from
// authenticated users.
func (p *Plugin) decide(q request) response {
	log := p.o.Log.With("method", q.RequestMethod, "uri", redactURI(q.RequestURI))
	at, _ := routedPath(q.RequestURI)
	ping := at == "/_ping" // the Docker client sends several pings before each command
	if len(q.RequestPeerCertificates) == 0 && q.User == "" && q.UserAuthNMethod == "" {
		if !ping {
			log.Info("allowed", "from", "local socket")
		}
		return response{Allow: true}
	}
	leaf, err := leafOf(q)
	if err == nil {
		err = p.check(leaf)
	}
	who := q.User
	if leaf != nil {
		who = leaf.Subject.CommonName
		log = log.With("serial", leaf.SerialNumber.Text(16))
	}
	log = log.With("user", who)
	if err == nil && !p.rules.Load().Allow(who, q.RequestMethod, q.RequestURI) {
		err = fmt.Errorf("this engine's rules do not allow %s to make this request (%s %s)", cmp.Or(who, "a client without a common name"), q.RequestMethod, redactURI(q.RequestURI))
	}
	if err != nil {
		text := err.Error()
		if hint := fault.From(err).Hint; hint != "" {
			text += " (" + hint + ")"
		}
		if !ping {
			log.Warn("refused", "error", text)
		}
		return response{Msg: text}
	}
	if q.RequestMethod != http.MethodGet && q.RequestMethod != http.MethodHead {
		log.Info("allowed")
	}
	return response{Allow: true}
}

// redactURI truncates a client-supplied URI and removes its query string, which may contain secrets
// such as build arguments.
func redactURI(uri string) string {
	uri, _, _ = strings.Cut(uri, "?")
	const most = 200
	if len(uri) > most {
		return uri[:most] + "…"
	}
	return uri
}

// leafOf returns the client certificate. dockerd has already verified its chain during the
// handshake.
func leafOf(q request) (*x509.Certificate, error) {
	if len(q.RequestPeerCertificates) == 0 {
		return nil, errNoCertificate
	}
	certificates, err := certs.ParseCertificates(q.RequestPeerCertificates[0])
	if err != nil {
		return nil, fmt.Errorf("invalid client certificate: %w", err)
	}
	return certificates[0], nil
}

var errNoCertificate = fault.New(fault.Denied, "dockerd did not provide the client certificate").WithHint("this version of Docker Engine is too old for the plugin; upgrade Docker Engine")

// check rejects an expired or revoked certificate. dockerd checks the validity period only when a
// connection is established.
func (p *Plugin) check(leaf *x509.Certificate) error {
	if now := p.o.Now(); now.After(leaf.NotAfter) {
		return fault.New(fault.Denied, "the certificate has expired").WithHint("the certificate expired at %s; to renew it, run on the client: holdfast cert renew DIR", leaf.NotAfter.UTC().Format(time.RFC3339))
	}
	return p.o.Revoked(leaf)
}
