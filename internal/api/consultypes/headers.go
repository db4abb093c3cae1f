package consultypes

import (
	"net/http"
	"strings"
)

// TokenHeader is the request header that carries a Consul ACL token.
const TokenHeader = "X-Consul-Token"

// WarningHeader is the response header that names the agent certificates that outlive a deleted
// token. Its text is escaped like a path segment. The body must stay as Consul's clients expect it.
const WarningHeader = "X-Holdfast-Warning"

// TokenOf returns the ACL token in the headers of a request, or "" if there is none.
func TokenOf(h http.Header) string {
	if token := h.Get(TokenHeader); token != "" {
		return token
	}
	if scheme, token, _ := strings.Cut(h.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return strings.TrimSpace(token)
	}
	return ""
}
