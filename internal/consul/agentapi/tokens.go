package agentapi

import (
	"net/http"
	"net/url"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/catalog"
	"holdfast.dev/holdfast/internal/store/core"
)

// A call carries its caller in headers and in the query, which earlier releases ignore.
const (
	headerToken = "Holdfast-Token" // the caller's ACL secret, escaped like a query value
	headerOwn   = "Holdfast-Own"   // present if the agent makes the call on its own behalf

	// queryDetails tells a server that the agent can decode details about filtered and denied calls.
	queryDetails = "acl"
)

// requireForwardable returns an error unless a server can authorize who. A server knows only the
// agent's connection and the caller's token, so the agent must not lend its connection to a caller
// with fewer permissions.
func requireForwardable(who policy.Principal) error {
	if who.Kind() == policy.System || who.OpenWhenAuthOff() || who.ACL() != policy.ACLOff {
		return nil
	}
	return ErrNotAllowed.WithHint("a client agent cannot forward the caller's identity; send the request to a server")
}

// detailed returns path with queryDetails, unless ACLs play no part in the call. The query costs an
// allocation.
func (c *Client) detailed(path string, who policy.Principal) string {
	if c.o.ACLs || who.Secret() != "" || who.Kind() == policy.System {
		return path + "?" + queryDetails
	}
	return path
}

// present adds the caller to the headers of a call.
func (c *Client) present(h http.Header, who policy.Principal) {
	secret := who.Secret()
	if who.Kind() == policy.System {
		h.Set(headerOwn, "1")
		if c.o.AgentToken != nil {
			secret = c.o.AgentToken()
		}
	}
	if secret != "" { // a longer secret is unknown either way, and would exceed the header limit
		h.Set(headerToken, url.QueryEscape(secret[:min(len(secret), access.MaxSecretBytes+1)]))
	}
}

// callerOf returns the caller of a request. This server's ACL mode applies, regardless of the
// agent's release and configuration.
func (s *Server) callerOf(r *http.Request) caller {
	from, _ := r.Context().Value(callerKey{}).(caller)
	from.conn, from.details = from.who, r.URL.RawQuery == queryDetails
	from.limit, from.firstKey = decodePage(r.Header)
	from.part = decodePart(r.Header)
	from.announce = r.Header.Get(headerAnnounce) != ""
	escaped := r.Header.Get(headerToken)
	secret, err := url.QueryUnescape(escaped)
	if err != nil {
		secret = escaped
	}
	switch own := r.Header.Get(headerOwn) != ""; {
	case s.o.ACL == nil:
		// Applications that were moved from Consul still send its tokens, which have no effect.
		if !own && access.IsSubjectSecret(secret) {
			from.who = from.conn.WithSecret(secret, policy.ACLDeny)
		}
	case own:
		from.who = from.conn.WithAgentSecret(secret, s.o.ACL())
	default:
		from.who = from.conn.WithSecret(secret, s.o.ACL())
	}
	return from
}

// deniedOps is a denial together with the operations that were denied.
type deniedOps struct {
	fault   *fault.Error
	outcome catalog.Outcome
}

func (d *deniedOps) Error() string { return d.fault.Error() }
func (d *deniedOps) Unwrap() error { return d.fault }

// The bits of the first byte of a lookup result. The remaining bits hold core.Answer.Hidden.
const (
	foundLeader   = 1
	foundFiltered = 2
	foundHidden   = 2 // shift
)

func foundFlags(f *core.Answer) byte {
	return flagByte(f.KnownLeader) | flagByte(f.Filtered)*foundFiltered | byte(f.Hidden)<<foundHidden
}

// setFoundFlags decodes the result of foundFlags, and reports whether flags is valid.
func setFoundFlags(f *core.Answer, flags byte) bool {
	f.KnownLeader, f.Filtered, f.Hidden = flags&foundLeader != 0, flags&foundFiltered != 0, policy.Space(flags>>foundHidden)
	return f.Hidden.IsConsul() || f.Hidden == policy.NoSpace && !f.Filtered
}
