package dockerauthz

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Rules defines which Docker Engine requests each user may make. A user is identified by the common
// name of the client certificate. A nil *Rules allows all requests.
type Rules struct {
	Users  map[string]Rule `yaml:"users"`
	Others Rule            `yaml:"others"` // applies to users who are not listed
}

// Rule defines which requests one user may make. The zero value allows nothing.
type Rule struct {
	all   bool
	calls []call
}

// call is an HTTP method and a path pattern.
type call struct {
	method string   // empty matches any method
	path   []string // path segments; "*" matches one segment, "**" matches one or more
}

// readOnly lists the calls that inspect the engine's state. The list excludes requests that expose
// files from containers or images, swarm keys, or a terminal (attach/ws is a GET).
var readOnly = mustCalls(
	"/version", "/info", "/events", "/system/df",
	"/containers/json", "/containers/*/json", "/containers/*/top", "/containers/*/logs", "/containers/*/stats", "/containers/*/changes", "/exec/*/json",
	"/images/json", "/images/**/json", "/images/**/history", "/networks", "/networks/*", "/volumes", "/volumes/*", "/plugins", "/plugins/**/json",
	"/nodes", "/nodes/*", "/services", "/services/*", "/services/*/logs", "/tasks", "/tasks/*", "/tasks/*/logs",
)

func mustCalls(paths ...string) (calls []call) {
	for _, p := range paths {
		for _, method := range []string{http.MethodGet, http.MethodHead} {
			calls = append(calls, call{method, segments(p)})
		}
	}
	return calls
}

func segments(p string) []string { return strings.Split(strings.TrimPrefix(p, "/"), "/") }

// ErrRules is wrapped by all errors about a rules file.
var ErrRules = errors.New("invalid Docker authorization rules")

// ReadRules parses a rules file. It rejects unknown keys.
func ReadRules(data []byte) (*Rules, error) {
	r := new(Rules)
	if err := userfile.DecodeYAML(data, r); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRules, err)
	}
	if r.Users[""].all || len(r.Users[""].calls) > 0 {
		return nil, fmt.Errorf("%w: user name is empty", ErrRules)
	}
	return r, nil
}

// UnmarshalYAML accepts "all", "read-only", "none", or a list of calls.
func (r *Rule) UnmarshalYAML(n *yaml.Node) error {
	var word string
	if n.Kind == yaml.ScalarNode && n.Decode(&word) == nil {
		switch word {
		case "all":
			r.all = true
			return nil
		case "read-only":
			r.calls = readOnly
			return nil
		case "none":
			return nil
		}
	}
	var list []string
	if n.Kind != yaml.SequenceNode || n.Decode(&list) != nil {
		return errors.New("expected all, read-only, none, or a list such as [GET /info, POST /containers/*/restart]")
	}
	for _, text := range list {
		c, err := parseCall(text)
		if err != nil {
			return err
		}
		r.calls = append(r.calls, c...)
	}
	return nil
}

var methods = []string{http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodDelete}

// parseCall parses either "read-only" or a method (or *) followed by a path.
func parseCall(text string) ([]call, error) {
	if text == "read-only" {
		return readOnly, nil
	}
	method, p, _ := strings.Cut(text, " ")
	p = strings.TrimSpace(p)
	switch {
	case method != "*" && !slices.Contains(methods, method), !strings.HasPrefix(p, "/"):
		return nil, fmt.Errorf("%q: expected a method or * followed by a path, such as POST /containers/*/restart", text)
	case version.MatchString(p):
		return nil, fmt.Errorf("%q: omit the API version, because rules apply to all versions", text)
	case p != path.Clean(p) || strings.Contains(p, "?"):
		return nil, fmt.Errorf("%q: the path must not contain a query, an empty segment, or a . or .. segment", text)
	}
	if method == "*" {
		method = ""
	}
	return []call{{method, segments(p)}}, nil
}

// version matches the API version prefix of a path, in the same way as dockerd's router.
var version = regexp.MustCompile(`^/v[0-9.]+/`)

// Allow reports whether a user may send a request to dockerd. uri is the unmodified target from the
// request line.
func (r *Rules) Allow(user, method, uri string) bool {
	if r == nil {
		return true
	}
	rule, named := r.Users[user]
	if !named {
		rule = r.Others
	}
	if rule.all {
		return true
	}
	at, ok := routedPath(uri)
	if !ok || len(rule.calls) == 0 {
		return false
	}
	if at == "/_ping" { // clients use it to negotiate the API version before any other request
		return true
	}
	parts := segments(at)
	return slices.ContainsFunc(rule.calls, func(c call) bool { return (c.method == "" || c.method == method) && match(c.path, parts) })
}

// routedPath returns the request path as dockerd's router sees it, without the API version. It
// returns false for paths that the router would rewrite.
func routedPath(uri string) (string, bool) {
	u, err := url.ParseRequestURI(uri)
	if err != nil || !strings.HasPrefix(u.Path, "/") || path.Clean(u.Path) != u.Path {
		return "", false
	}
	return version.ReplaceAllString(u.Path, "/"), true
}

func match(pattern, parts []string) bool {
	for i, p := range pattern {
		switch {
		case p == "**":
			for n := i + 1; n <= len(parts); n++ {
				if match(pattern[i+1:], parts[n:]) {
					return true
				}
			}
			return false
		case i >= len(parts) || p != "*" && p != parts[i]:
			return false
		}
	}
	return len(parts) == len(pattern)
}
