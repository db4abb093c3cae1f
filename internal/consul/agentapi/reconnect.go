package agentapi

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
)

// generation is a pool of connections. Client.Reconnect retires the current generation, whose
// connections are closed after its last call.
type generation struct {
	transport *http.Transport
	retired   context.Context // canceled by Reconnect
	retire    context.CancelFunc
	calls     int // guarded by generations.mu
}

// generations holds the generation that new calls use.
type generations struct {
	mu      sync.Mutex // acquired before conns.mu
	current *generation
}

func (c *Client) newGeneration() *generation {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // unencrypted only from net/http's point of view; Dial handles TLS
	g := new(generation)
	g.retired, g.retire = context.WithCancel(context.Background())
	g.transport = &http.Transport{
		Protocols:              &protocols,
		DialContext:            func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, address, g) },
		DisableCompression:     true,
		MaxResponseHeaderBytes: 16 << 10,
		IdleConnTimeout:        idleTime / 2,
		HTTP2:                  &http.HTTP2Config{SendPingTimeout: pingTime, PingTimeout: pingTime, WriteByteTimeout: attemptTime},
	}
	return g
}

// Reconnect replaces the connections if outdated reports any of them. No call fails because of it:
// running calls finish on their connections, and blocking queries continue on new connections.
func (c *Client) Reconnect(outdated func(net.Conn) bool) {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	for _, conn := range c.conns.list() {
		if conn.pool == c.pool.current && outdated(conn.Conn) {
			c.pool.current.retire()
			c.pool.current = c.newGeneration()
		}
	}
	c.closeRetiredLocked()
}

func (c *Client) closeRetiredLocked() {
	for _, conn := range c.conns.list() {
		if conn.pool != c.pool.current && conn.pool.calls == 0 {
			go conn.Close() // TLS may block while it says goodbye
		}
	}
}

// errRetired means that Reconnect interrupted a blocking query.
var errRetired = errors.New("the connection was replaced")

// attempt calls one server. Every error is either a *failure or a fault returned by the server.
func (c *Client) attempt(ctx context.Context, address string, q rpcRequest) ([]byte, error) {
	if err := c.requirePolicy(ctx, address, q.who); err != nil {
		return nil, err
	}
	for {
		c.pool.mu.Lock()
		g := c.pool.current
		g.calls++
		c.pool.mu.Unlock()
		body, err := c.attemptOn(ctx, g, address, q)
		c.pool.mu.Lock()
		if g.calls--; g.calls == 0 && g != c.pool.current {
			c.closeRetiredLocked()
		}
		c.pool.mu.Unlock()
		if !errors.Is(err, errRetired) {
			return body, err
		}
	}
}
