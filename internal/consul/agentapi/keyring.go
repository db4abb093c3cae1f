package agentapi

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"holdfast.dev/holdfast/internal/consul/gossipkeys"
	"holdfast.dev/holdfast/internal/security/policy"
)

const (
	pathFetchKeyring   = "/agent/1/keyring/fetch"
	pathOperateKeyring = "/agent/1/keyring/operate"
)

// Keyring manages the gossip keyring. *gossipkeys.Service implements it.
type Keyring interface {
	FetchKeyring(ctx context.Context, who policy.Principal, q gossipkeys.Query) (gossipkeys.Keyring, error)
	OperateKeyring(ctx context.Context, who policy.Principal, cmd gossipkeys.Command) (gossipkeys.Result, error)
}

// FetchKeyring asks each known server once, and then the remembered servers, which gossip cannot
// find without the current key. A failure does not affect the choice of a server for other calls,
// because servers of earlier releases lack this call.
func (c *Client) FetchKeyring(ctx context.Context, q gossipkeys.Query, remembered []string) (k gossipkeys.Keyring, err error) {
	body, err := json.Marshal(q)
	if err != nil {
		return k, err
	}
	servers := c.choice.order(c.o.Servers())
	for _, address := range remembered {
		if !slices.Contains(servers, address) {
			servers = append(servers, address)
		}
	}
	err = ErrNoServers
	for _, address := range servers {
		k = gossipkeys.Keyring{}
		_, err = c.attempt(ctx, address, rpcRequest{path: pathFetchKeyring, body: body, wait: gossipkeys.MaxWait, decode: func(body []byte) error { return decodeKeyring(body, &k) }})
		if err == nil {
			return k, nil
		}
	}
	return gossipkeys.Keyring{}, callerError(ctx, err)
}

// OperateKeyring sends a request for /v1/operator/keyring to a server.
func (c *Client) OperateKeyring(ctx context.Context, who policy.Principal, cmd gossipkeys.Command) (r gossipkeys.Result, err error) {
	if err := requireForwardable(who); err != nil {
		return r, err
	}
	body, err := json.Marshal(cmd)
	if err != nil {
		return r, err
	}
	_, err = c.invoke(ctx, rpcRequest{path: pathOperateKeyring, who: who, body: body, write: cmd.Verb != gossipkeys.List, decode: func(body []byte) error { return decodeKeyring(body, &r) }})
	return r, err
}

// decodeKeyring decodes the request or the response of a keyring call.
func decodeKeyring(body []byte, into any) error {
	if json.Unmarshal(body, into) != nil {
		return ErrBadAnswer
	}
	return nil
}

func (s *Server) fetchKeyring(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	var q gossipkeys.Query
	if len(body) > maxText || decodeKeyring(body, &q) != nil {
		return nil, refusal{ErrMalformed}
	}
	err = s.block(ctx, from, gossipkeys.MaxWait, func(ctx context.Context) error {
		k, err := s.o.Keyring.FetchKeyring(ctx, from.conn, q)
		if err == nil {
			result, err = json.Marshal(k)
		}
		return err
	})
	return result, err
}

func (s *Server) operateKeyring(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	var cmd gossipkeys.Command
	if len(body) > maxText || decodeKeyring(body, &cmd) != nil {
		return nil, refusal{ErrMalformed}
	}
	err = s.work(ctx, s.active, func(ctx context.Context) error {
		r, err := s.o.Keyring.OperateKeyring(ctx, from.who, cmd)
		if errors.Is(err, gossipkeys.ErrNoGossip) {
			return refusal{ErrNoAnswer.WithHint("%v", err)} // the agent tries another server
		}
		if err == nil {
			result, err = json.Marshal(r)
		}
		return err
	})
	return result, err
}
