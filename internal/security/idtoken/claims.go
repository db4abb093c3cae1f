package idtoken

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/security/certs"
)

// Claims are the claims of a verified token.
type Claims map[string]any

// find returns the named claim. A slash in the name selects a field of a nested object, unless a
// claim with the full name exists.
func (c Claims) find(name string) any {
	if v, ok := c[name]; ok {
		return v
	}
	for i := range len(name) {
		if name[i] != '/' {
			continue
		}
		if inner, ok := c[name[:i]].(map[string]any); ok {
			return Claims(inner).find(name[i+1:])
		}
	}
	return nil
}

// Text returns the value of a string, number or boolean claim, such as kubernetes.io/namespace, as
// text.
func (c Claims) Text(name string) (string, bool) { return TextOf(c.find(name)) }

// TextOf returns a string, number or boolean from Claims as text.
func TextOf(v any) (string, bool) {
	switch v := v.(type) {
	case string:
		return v, true
	case json.Number:
		return v.String(), true
	case bool:
		return strconv.FormatBool(v), true
	}
	return "", false
}

// match reports whether a claim, or any element of an array claim, matches pattern.
func (c Claims) match(name, pattern string) bool {
	values, ok := c.find(name).([]any)
	if !ok {
		values = []any{c.find(name)}
	}
	return slices.ContainsFunc(values, func(v any) bool {
		text, ok := TextOf(v)
		return ok && certs.MatchText(pattern, text)
	})
}

// Expand replaces each {CLAIM} in a template. A value may contain only ASCII letters, digits,
// hyphens and the given punctuation, so that a workload cannot inject additional name components.
func Expand(template, punctuation string, claim func(name string) (string, bool)) (string, error) {
	var out strings.Builder
	for {
		before, rest, found := strings.Cut(template, "{")
		name, after, closed := strings.Cut(rest, "}")
		if strings.Contains(before, "}") || found && (!closed || name == "" || strings.Contains(name, "{")) {
			return "", ErrIssuer.WithHint("a placeholder must be a claim name in braces, such as {kubernetes.io/namespace}")
		}
		if out.WriteString(before); !found {
			return out.String(), nil
		}
		value, ok := claim(name)
		if !ok {
			return "", ErrToken.WithHint("the token lacks the claim %q, which is required by a name template in the grant", name)
		}
		foreign := func(r rune) bool {
			return r != '-' && (r < '0' || r > '9') && (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && !strings.ContainsRune(punctuation, r)
		}
		if value == "" || strings.ContainsFunc(value, foreign) || strings.Contains(value, "..") || strings.Contains("/"+value+"/", "/./") {
			return "", ErrToken.WithHint("the claim %q contains characters that are not allowed in that part of a name", name)
		}
		out.WriteString(value)
		template = after
	}
}
