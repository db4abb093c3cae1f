package web

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
)

// Options configure a Site.
type Options struct {
	// Base is the path of the console's root. It begins and ends with a slash.
	Base     string
	Sections []Section
	// Needs determines which links, buttons and forms a user is offered.
	Needs Needs
	// Agent selects the console of a Consul agent, whose users enter an ACL token.
	Agent bool
	// Writable allows POST requests.
	Writable bool
	// Name identifies the cluster to the user. It is sent only to authenticated browsers.
	Name string
	// ClusterID, if known, is the cluster that the console was started for.
	ClusterID string
	// Flags, if not nil, returns the connection flags for the arguments of a command that a page shows.
	Flags func(words []string) []string
	// Connect authenticates a data request and returns the clients that act for its user. If it
	// returns false, the browser has no session.
	Connect func(*http.Request) (*backend.Cluster, consulclient.Client, bool)
	// Known, if not nil, reports whether the sender of a large form has a valid credential.
	Known func(*Request) bool
}

// Request headers that the console's script sets.
const (
	dataHeader   = "Holdfast-Console" // marks a data request; other origins cannot send it
	zoneHeader   = "Holdfast-Zone"    // IANA name of the browser's time zone
	offsetHeader = "Holdfast-Offset"  // minutes east of UTC, for hosts without time zone data
)

// Limits of form submissions. Percent-encoding can triple the size of a value.
const (
	maxForm     = 8 << 20
	smallForm   = 64 << 10 // size from which a form must fit into formBudget
	formBudget  = 32 << 20
	formTimeout = 15 * time.Second
)

// Site is the http.Handler of a console.
type Site struct {
	o      Options
	common *template.Template
	routes *http.ServeMux
	assets map[string]asset
	shell  []byte
	self   selfCache
	// Bytes of large forms in progress. Anonymous senders cannot use up the budget of known users.
	known, anonymous atomic.Int64
}

// New returns a Site. It panics if a template or a route is invalid, because both are built in.
func New(o Options) *Site {
	s := &Site{o: o, routes: http.NewServeMux(), assets: loadAssets(o.Sections)}
	s.common = s.parse()
	for _, section := range o.Sections {
		t := template.Must(s.parse().Funcs(section.Funcs).ParseFS(section.Files, "*.html"))
		for pattern, h := range section.Routes {
			s.route(pattern, t, h)
		}
	}
	s.route("GET /{$}", s.common, s.home)
	s.route("GET /identity", s.common, s.identity)
	if o.Agent {
		s.route("GET /login", s.common, checkToken)
	}
	s.route("/", s.common, func(*Request) (View, error) {
		return View{}, NotFound("there is no page at this address", "choose a page from the navigation")
	})
	var shell bytes.Buffer
	if err := s.common.ExecuteTemplate(&shell, "shell", newShell(o)); err != nil {
		panic(err)
	}
	s.shell = shell.Bytes()
	return s
}

func (s *Site) parse() *template.Template {
	return template.Must(template.New("").Funcs(s.funcs()).ParseFS(files, "*.html"))
}

// contentSecurityPolicy allows only the console's own scripts and styles, and no other host.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'self'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types console"

// SetHeaders sets the security headers of all console responses.
func SetHeaders(h http.Header) {
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	h.Del("Access-Control-Allow-Origin") // an agent's response_headers are meant for its API
}

// ServeHTTP serves a path below Options.Base.
func (s *Site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	SetHeaders(w.Header())
	path := strings.TrimPrefix(r.URL.Path, s.o.Base)
	a, isAsset := s.assets[path]
	switch {
	case r.Header.Get(dataHeader) != "":
		r = r.Clone(r.Context())
		r.URL.Path, r.URL.RawPath = "/"+path, ""
		s.routes.ServeHTTP(w, r)
	case r.Method != http.MethodGet && r.Method != http.MethodHead:
		http.Error(w, "the console accepts changes only from its own pages", http.StatusForbidden)
	case isAsset:
		a.serve(w, r)
	case strings.HasPrefix(path, assetDir):
		http.NotFound(w, r)
	default:
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Write(s.shell)
	}
}

// reply is the JSON response to a data request. See static/request.js.
type reply struct {
	State    string `json:"state"` // "ok", "signed-out" or a Problem.State
	HTML     string `json:"html"`
	Title    string `json:"title,omitempty"`
	Refresh  int64  `json:"refresh,omitempty"` // milliseconds
	Next     string `json:"next,omitempty"`
	Redirect string `json:"redirect,omitempty"`
	Notice   string `json:"notice,omitempty"`
	File     *File  `json:"file,omitempty"`
}

var (
	errReadOnly = fault.New(fault.Denied, "this console is read-only").WithHint("restart it with `holdfast ui --write`")
	errBusy     = fault.New(fault.Exhausted, "too many large changes are in progress").WithHint("try again")
)

// route registers h, whose views use the templates t.
func (s *Site) route(pattern string, t *template.Template, h Handler) {
	s.routes.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		cluster, consul, ok := s.o.Connect(r)
		if !ok {
			s.sendCommon(w, http.StatusUnauthorized, "signed-out", View{Template: "signed-out", Title: "Sign in"})
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		request := &Request{Request: r.WithContext(ctx), Cluster: cluster, Consul: consul, Location: location(r.Header), site: s}
		v, err := s.call(w, request, h)
		if err != nil {
			s.fail(w, err)
			return
		}

		html, err := render(t, v)
		if err != nil {
			s.fail(w, err)
			return
		}
		send(w, http.StatusOK, "ok", request.restrict(html), v)
	})
}

// call reads the form of r and calls h.
func (s *Site) call(w http.ResponseWriter, r *Request, h Handler) (View, error) {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		if !s.o.Writable {
			return View{}, errReadOnly
		}
		if r.ContentLength < 0 || r.ContentLength >= smallForm {
			body := &meteredBody{ReadCloser: r.Body, total: &s.anonymous}
			if s.o.Known != nil && s.o.Known(r) {
				body.total = &s.known
			}
			defer func() { body.total.Add(-body.read) }()
			r.Body = body
		}
		r.Body = http.MaxBytesReader(w, r.Body, maxForm)
		http.NewResponseController(w).SetReadDeadline(time.Now().Add(formTimeout))
	}
	switch err := r.ParseForm(); {
	case errors.Is(err, errBusy):
		return View{}, err
	case errors.As(err, new(*http.MaxBytesError)):
		return View{}, Invalid("the form is larger than 8 MiB", "use the command line for values of this size")
	case err != nil:
		return View{}, Invalid("the address or the form is malformed", "choose a page from the navigation")
	}
	http.NewResponseController(w).SetReadDeadline(time.Time{})
	return h(r)
}

// meteredBody charges bytes to a budget as they arrive, so a slow sender holds only what it has sent.
type meteredBody struct {
	io.ReadCloser
	total *atomic.Int64
	read  int64
}

// Read implements io.Reader.
func (b *meteredBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.read += int64(n); b.total.Add(int64(n)) > formBudget && b.read >= smallForm {
		return n, errBusy
	}
	return n, err
}

func (s *Site) fail(w http.ResponseWriter, err error) {
	p := ProblemOf(err)
	s.sendCommon(w, p.status, p.State, View{Template: "problem", Title: p.Title, Data: p})
}

// sendCommon sends a view that belongs to no section, and offers nothing.
func (s *Site) sendCommon(w http.ResponseWriter, status int, state string, v View) {
	html, err := render(s.common, v)
	if err != nil {
		s.fail(w, err)
		return
	}
	send(w, status, state, html, v)
}

func render(t *template.Template, v View) (string, error) {
	if v.Template == "" {
		return "", nil
	}
	var html strings.Builder
	if err := t.ExecuteTemplate(&html, v.Template, v.Data); err != nil {
		return "", fmt.Errorf("cannot render the page: %w", err)
	}
	return html.String(), nil
}

func send(w http.ResponseWriter, status int, state, html string, v View) {
	// A client that does not read must not keep the reply in memory.
	http.NewResponseController(w).SetWriteDeadline(time.Now().Add(requestTimeout))
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	enc.Encode(reply{
		State: state, HTML: html, Title: Text(v.Title), Refresh: v.Refresh.Milliseconds(),
		Next: v.Next, Redirect: v.Redirect, Notice: Text(v.Notice), File: v.File,
	})
}

// location returns the browser's time zone, or UTC if it is unknown.
func location(h http.Header) *time.Location {
	name := cmp.Or(h.Get(zoneHeader), "UTC")
	if l, err := time.LoadLocation(name); err == nil {
		return l
	}
	if minutes, err := strconv.Atoi(h.Get(offsetHeader)); err == nil && minutes > -24*60 && minutes < 24*60 {
		return time.FixedZone("", minutes*60)
	}
	return time.UTC
}
