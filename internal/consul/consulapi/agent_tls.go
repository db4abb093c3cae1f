package consulapi

import (
	"context"
	"net/http"

	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/security/policy"
)

// AgentTLSPath is the endpoint behind `holdfast consul tls migrate` and `tls host`. Consul has no
// such endpoint.
const AgentTLSPath = "/v1/operator/tls"

// AgentTLS authorizes and executes a command for the certificates of agents.
type AgentTLS func(ctx context.Context, who policy.Principal, cmd agenttls.Command) (agenttls.Status, error)

func (a *API) agentTLSRoutes() {
	if a.o.AgentTLS == nil {
		return
	}
	a.on(http.MethodGet, AgentTLSPath, func(c *call) error { return c.agentTLS(agenttls.Command{Verb: agenttls.Show}) })
	a.on(http.MethodPut, AgentTLSPath, func(c *call) error {
		var cmd agenttls.Command
		if err := c.decode(&cmd, false); err != nil {
			return err
		}
		return c.agentTLS(cmd)
	})
}

func (c *call) agentTLS(cmd agenttls.Command) error {
	status, err := c.api.o.AgentTLS(c.r.Context(), c.who, cmd)
	if err != nil {
		return err
	}
	return c.ok(status)
}
