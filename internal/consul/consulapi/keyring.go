package consulapi

import (
	"encoding/json"
	"net/http"

	"holdfast.dev/holdfast/internal/consul/agent"
)

// keyring is the JSON representation of a datacenter's gossip keys.
type keyring struct {
	WAN         bool
	Datacenter  string
	Segment     string
	Messages    map[string]string `json:",omitempty"`
	Keys        map[string]int
	PrimaryKeys map[string]int
	NumNodes    int
}

// keyringList always returns a single keyring, because there is no WAN gossip.
func (c *call) keyringList() error {
	answer, err := c.api.o.Agent.ListKeys()
	if err != nil {
		return c.gossipFailed(err)
	}
	return c.ok([]keyring{{Datacenter: c.api.o.Datacenter, Messages: answer.Messages, Keys: answer.Keys, PrimaryKeys: answer.PrimaryKeys, NumNodes: answer.NumNodes}})
}

// keyringChange returns a handler that applies a keyring operation to the key in the request body.
func keyringChange(do func(*agent.Agent, string) (agent.KeyringAnswer, error)) handler {
	return func(c *call) error {
		data, err := c.body(maxBody)
		if err != nil {
			return err
		}
		var body struct{ Key string }
		if err := json.Unmarshal(data, &body); err != nil {
			return refuse(http.StatusBadRequest, "Request decode failed: %v", err)
		}
		if _, err := do(c.api.o.Agent, body.Key); err != nil {
			return c.gossipFailed(err)
		}
		return c.done()
	}
}
