package consulapi

import (
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"sync"
	"time"
)

// waiters counts the active blocking queries, per client and in total.
type waiters struct {
	mu       sync.Mutex
	byClient map[string]int
	all      int
}

// enter registers a blocking query for client, and release unregisters it. It returns an error if a
// limit would be exceeded.
func (w *waiters) enter(client string, each, all int) (release func(), err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byClient[client] >= each || w.all >= all {
		return nil, refuse(http.StatusTooManyRequests, "Too many blocking queries at once: this agent allows %d per client and %d in total", each, all)
	}
	w.byClient[client]++
	w.all++
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.all--
		if w.byClient[client]--; w.byClient[client] == 0 {
			delete(w.byClient, client)
		}
	}, nil
}

// beginWait registers the call as a blocking query, until release is called.
func (c *call) beginWait() (release func(), err error) {
	leave, err := c.api.waiters.enter(c.client(), c.api.o.MaxWaiting, c.api.o.MaxWaitingAll)
	if err != nil {
		return nil, err
	}

	// An HTTP/1 server notices that a client has disconnected only after the request body was read.
	if c.r.ContentLength != 0 {
		if _, err := c.body(maxBody); err != nil {
			leave()
			return nil, err
		}
	}

	c.counted.Watch(1)
	return func() {
		c.counted.Watch(-1)
		leave()
	}, nil
}

// client returns the key for the per-client limit, which is the client certificate or, without one,
// the client address.
func (c *call) client() string {
	if cert, ok := c.who.Certificate(); ok {
		return cert.Issuer + "/" + cert.Serial
	}
	host, _, err := net.SplitHostPort(c.r.RemoteAddr)
	if err != nil {
		return c.r.RemoteAddr
	}
	return host
}

// jittered adds up to wait/32 of jitter, so that queries that started together do not return
// together. Consul adds up to wait/16, and clients such as Patroni time out soon after that limit.
// Adding only half as much jitter leaves a margin for network latency.
func (a *API) jittered(wait time.Duration) time.Duration {
	span := uint64(wait / 32)
	var b [8]byte
	if _, err := io.ReadFull(a.o.Rand, b[:]); err != nil || span == 0 {
		return wait
	}
	return wait + time.Duration(binary.LittleEndian.Uint64(b[:])%span)
}
