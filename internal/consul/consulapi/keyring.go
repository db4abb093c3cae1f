package consulapi

import (
	"context"
	"encoding/json"
	"net/http"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/security/policy"
)

// Keyring sends a keyring operation to a server, which authorizes and audits it.
type Keyring func(ctx context.Context, who policy.Principal, cmd gossipkeys.Command) (gossipkeys.Result, error)

func (a *API) keyringRoutes() {
	on := func(method string, do handler) {
		if a.o.Keyring == nil {
			do = needs(policy.Write, policy.Keyring, func(*call) error { return refuse(http.StatusBadRequest, "gossip is not running on this agent") })
		}
		a.on(method, keyringPath, func(c *call) error {
			if c.hasRecoveryToken() && a.o.Tokens.Enabled() { // no server knows it; name the missing permission
				if method == http.MethodGet {
					return needs(policy.Read, policy.Keyring, do)(c)
				}
				return needs(policy.Write, policy.Keyring, do)(c)
			}
			return do(c)
		})
	}
	on(http.MethodGet, (*call).keyringList)
	on(http.MethodPost, keyringChange(gossipkeys.Install, (*agent.Agent).InstallKey))
	on(http.MethodPut, keyringChange(gossipkeys.Use, (*agent.Agent).UseKey))
	on(http.MethodDelete, keyringChange(gossipkeys.Remove, (*agent.Agent).RemoveKey))
}

// keyringList always returns a single keyring, because there is no WAN gossip.
func (c *call) keyringList() error {
	r, err := c.api.o.Keyring(c.r.Context(), c.who, gossipkeys.Command{Verb: gossipkeys.List})
	if err != nil {
		return err
	}
	if r.ByGossip {
		if r.KeyringAnswer, err = c.api.o.Agent.ListKeys(); err != nil {
			return c.gossipFailed(err)
		}
	}
	return c.ok([]consultypes.GossipKeys{{Datacenter: c.api.o.Datacenter, Messages: r.Messages, Keys: r.Keys, PrimaryKeys: r.PrimaryKeys, NumNodes: r.NumNodes}})
}

// keyringChange returns a handler that applies a keyring operation to the key in the request body.
// The response is empty, as in Consul, unless there are warnings about some nodes.
func keyringChange(verb string, byGossip func(*agent.Agent, string) (agent.KeyringAnswer, error)) handler {
	return func(c *call) error {
		data, err := c.body(maxBody)
		if err != nil {
			return err
		}
		var body struct{ Key string }
		if err := json.Unmarshal(data, &body); err != nil {
			return refuse(http.StatusBadRequest, "Request decode failed: %v", err)
		}
		r, err := c.api.o.Keyring(c.r.Context(), c.who, gossipkeys.Command{Verb: verb, Key: body.Key})
		if err != nil {
			return err
		}
		if r.ByGossip {
			if _, err := byGossip(c.api.o.Agent, body.Key); err != nil {
				return c.gossipFailed(err)
			}
		}
		if len(r.Messages) > 0 {
			return c.ok(struct{ Messages map[string]string }{r.Messages})
		}
		return c.done()
	}
}
