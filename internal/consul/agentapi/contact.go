package agentapi

import (
	"net"
	"net/http"

	"holdfast.dev/holdfast/internal/security/policy"
)

const (
	// headerTrusts lists the key digests of the member issuers that an enrolled agent trusts. It
	// tells a CA rotation whether to wait for the agent, and grants nothing.
	headerTrusts = "Holdfast-Trusts"
	maxTrusts    = 256
)

// noteContact passes a call to ServerOptions.Contact.
func (s *Server) noteContact(r *http.Request, who policy.Principal) {
	if s.o.Contact == nil {
		return
	}
	host, _, _ := net.SplitHostPort(r.RemoteAddr) // empty for a Unix socket
	trusts := r.Header.Get(headerTrusts)
	if len(trusts) > maxTrusts {
		trusts = ""
	}
	s.o.Contact(who, host, trusts)
}

// noServers returns ErrNoServers with the hint that fits this agent.
func (c *Client) noServers() error {
	if c.o.Trusts == nil {
		return ErrNoServers
	}
	return ErrNoServers.WithHint("this agent has not reached a public port of its cluster yet; renew.yaml in its -identity directory lists them")
}
