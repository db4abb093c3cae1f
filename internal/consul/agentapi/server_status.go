package agentapi

import (
	"context"
	"errors"
	"time"

	"holdfast.dev/holdfast/internal/store/core"
)

// This file contains the calls that a server handles from memory, even without a cluster or a
// leader. These calls are not retried.

const (
	pathServerStatus = "/agent/1/standing"

	// quickCallTimeout is the per-server timeout for these calls.
	quickCallTimeout = 3 * time.Second
)

func (s *Server) serverStatus(ctx context.Context, from caller, body []byte) (result []byte, err error) {
	err = s.work(ctx, s.local, func(context.Context) (err error) {
		result, err = s.o.ServerStatus(from.conn, body)
		return err
	})
	return result, err
}

// ServerStatus sends body to ServerOptions.ServerStatus on the server at address. known is false if the
// server responds but runs a version that lacks this call.
func (c *Client) ServerStatus(ctx context.Context, address string, body []byte) (answer []byte, known bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, quickCallTimeout)
	defer cancel()
	answer, err = c.attempt(ctx, address, rpcRequest{path: pathServerStatus, body: body})
	if errors.Is(err, errUnknownCall) {
		return nil, false, nil
	}
	return answer, err == nil, err
}

// ServersAt returns the cluster members known to the server at address, or ErrNotMember.
func (c *Client) ServersAt(ctx context.Context, address string) ([]core.Server, error) {
	ctx, cancel := context.WithTimeout(ctx, quickCallTimeout)
	defer cancel()
	body, err := c.attempt(ctx, address, rpcRequest{path: pathServers})
	if err != nil {
		return nil, err
	}
	return decodeServers(body)
}

// ServersNow is like Servers, but tries each server at most once and never backs off. The list is
// empty if servers respond but no responding server belongs to a cluster.
func (c *Client) ServersNow(ctx context.Context) ([]core.Server, error) {
	last, answered := error(ErrNoServers), false
	for _, address := range c.choice.order(c.o.Servers()) {
		servers, err := c.ServersAt(ctx, address)
		switch {
		case err == nil:
			if !hasLeader(servers) { // another server may have a leader
				c.probe(maxBackoff)
			}
			return servers, nil
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case errors.Is(err, ErrNotMember), errors.Is(err, core.ErrNoLeader):
			answered = true
		default:
			last = callerError(ctx, err)
			c.choice.failed(address, err)
		}
	}
	if answered {
		return nil, nil
	}
	return nil, last
}
