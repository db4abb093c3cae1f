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

	"go.yaml.in/yaml/v3"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Rules say what each user may do at an engine. Users are the common names of client certificates. A nil *Rules lets everybody do everything.
type Rules struct {
	Users  map[string]Rule `yaml:"users"`
	Others Rule            `yaml:"others"` // of those who are not named
}

// Rule is what one user may do. The zero value allows nothing.
type Rule struct {
	all   bool
	calls []call
}

// call is a method with a pattern for paths.
type call struct {
	method string   // empty: every method
	path   []string // segments; "*" is any one, "**" one or more
}

// readOnly are the calls that show how the engine is. Those that also read are not among them if they get files out of containers or images, keys of
// a swarm, or a terminal (attach/ws is a GET).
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

// ErrRules is in the chain of errors about a file with rules.
var ErrRules = errors.New("the rules for users of the engine")

// ReadRules reads a file with rules. Unknown keys are errors.
func ReadRules(data []byte) (*Rules, error) {
	r := new(Rules)
	if err := userfile.DecodeYAML(data, r); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrRules, err)
	}
	if r.Users[""].all || len(r.Users[""].calls) > 0 {
		return nil, fmt.Errorf("%w: a user without a name", ErrRules)
	}
	return r, nil
}

// UnmarshalYAML reads all, read-only, none, or a list of calls.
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
		return errors.New("write all, read-only, none, or a list such as [GET /info, POST /containers/*/restart]")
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

// parseCall reads a method or *, and a path; or read-only.
func parseCall(text string) ([]call, error) {
	if text == "read-only" {
		return readOnly, nil
	}
	method, p, _ := strings.Cut(text, " ")
	p = strings.TrimSpace(p)
	switch {
	case method != "*" && !slices.Contains(methods, method), !strings.HasPrefix(p, "/"):
		return nil, fmt.Errorf("%q: write a method or *, and a path, such as POST /containers/*/restart", text)
	case version.MatchString(p):
		return nil, fmt.Errorf("%q: leave out the version: the rule is for all", text)
	case p != path.Clean(p) || strings.Contains(p, "?"):
		return nil, fmt.Errorf("%q: the path must not have a query, an empty part, or . and .. in it", text)
	}
	if method == "*" {
		method = ""
	}
	return []call{{method, segments(p)}}, nil
}

// version is what clients write before a path, as dockerd's router knows it.
var version = regexp.MustCompile(`^/v[0-9.]+/`)

// Allow reports whether a user may send a request to dockerd. uri is as in the request line.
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
	at, ok := routed(uri)
	if !ok || len(rule.calls) == 0 {
		return false
	}
	if at == "/_ping" { // clients ask for the version with it before everything else
		return true
	}
	parts := segments(at)
	return slices.ContainsFunc(rule.calls, func(c call) bool { return (c.method == "" || c.method == method) && match(c.path, parts) })
}

// routed returns the path of a request as dockerd's router sees it, without the version. Paths that the router would rewrite are refused.
func routed(uri string) (string, bool) {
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
