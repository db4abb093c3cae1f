package web

import (
	"context"
	"html/template"
	"io/fs"
	"net/http"
	"net/url"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/backend"
)

// Section is a group of pages.
type Section struct {
	// Links are the section's entries in the navigation.
	Links []Link
	// Files contains the section's templates, *.html, and optionally style.css.
	Files fs.FS
	// Funcs are added to the functions that all templates can use.
	Funcs template.FuncMap
	// Routes maps patterns of http.ServeMux, such as "GET /keys", to handlers. A GET handler must
	// not change anything. POST requests are refused unless the console is writable.
	Routes map[string]Handler
}

// Link is an entry in the navigation.
type Link struct {
	Group, Title string
	Path         string // the entry is highlighted for this path and all paths below it
	Icon         string // a key of icons
	Badge        string // optional URL of a small view that is shown beside the title
}

// Handler serves a page, a part of a page or a form submission. If it returns an error, the user
// sees the state that matches the error's fault kind, with its message and hint.
type Handler func(*Request) (View, error)

// Request is a request from an authenticated browser. Its context ends after requestTimeout, or when
// the user leaves the page.
type Request struct {
	*http.Request
	// Cluster is nil in the console of a Consul agent.
	Cluster *backend.Cluster
	Consul  consulclient.Client
	// Location is the time zone of the browser.
	Location *time.Location

	site      *Site
	described *admintypes.AccessSelf // see self
	rejected  bool                   // the Consul API has refused the user's token
}

// Timeouts of a Handler.
const (
	requestTimeout = 30 * time.Second
	// MaxWait is how long a handler may wait for a change. The browser takes a reply that needs 10
	// seconds for an outage, and withdraws the view's verdicts.
	MaxWait = 5 * time.Second
)

// Brief returns a context for calls that normally take milliseconds, so that the user soon learns
// of an outage.
func (r *Request) Brief() (context.Context, context.CancelFunc) {
	return context.WithTimeout(r.Context(), 12*time.Second)
}

// View is the result of a Handler.
type View struct {
	Template string // name of a template of the section
	Data     any
	Title    string // of the browser tab; for pages only

	// Refresh, if positive, loads the view again after this delay.
	Refresh time.Duration
	// Next, if set, is the URL to load next in place of the view's own, after Refresh. It continues
	// a scan or a blocking query.
	Next string

	// Redirect, if set, is the URL to go to instead. Notice is a message that is shown briefly.
	Redirect, Notice string

	// File is the response to a button with data-download.
	File *File
}

// File is a download. It is part of a JSON reply, so a browser never saves a truncated response.
type File struct {
	Name string `json:"name"`
	Data []byte `json:"data"`
}

// URL returns path, which is relative to the console's root, with a query made of name and value
// pairs. Pairs with an empty value are omitted.
func URL(path string, pairs ...string) string {
	query := url.Values{}
	for i := 0; i+1 < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			query.Add(pairs[i], pairs[i+1])
		}
	}
	if len(query) == 0 {
		return path
	}
	return path + "?" + query.Encode()
}

// Invalid returns the error for bad input. The hint says what to do.
func Invalid(message, hint string) error {
	return fault.New(fault.Invalid, message).WithHint("%s", hint)
}

// NotFound returns the error for a page whose subject does not exist.
func NotFound(message, hint string) error {
	return fault.New(fault.NotFound, message).WithHint("%s", hint)
}
