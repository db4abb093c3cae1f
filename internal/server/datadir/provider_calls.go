package datadir

import (
	"context"
	"slices"
	"sync"

	"holdfast.dev/holdfast/internal/security/keyprovider"
)

// providerCalls tracks a directory's calls to key providers, so that a hung provider can be reported
// and does not delay a shutdown. The zero value is ready to use.
type providerCalls struct {
	mu      sync.Mutex // leaf lock
	active  []*providerCall
	stopped bool
}

type providerCall struct {
	provider keyprovider.Provider
	cancel   context.CancelFunc
}

// cancel cancels the calls in progress.
func (c *providerCalls) cancel() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, call := range c.active {
		call.cancel()
	}
}

// stop cancels the calls in progress and all later calls.
func (c *providerCalls) stop() {
	c.mu.Lock()
	c.stopped = true
	c.mu.Unlock()
	c.cancel()
}

// awaited returns the provider of the oldest call in progress, or nil.
func (c *providerCalls) awaited() keyprovider.Provider {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.active) == 0 {
		return nil
	}
	return c.active[0].provider
}

// trackedProvider is a provider whose calls are listed in calls.
type trackedProvider struct {
	keyprovider.Provider
	calls *providerCalls
}

func (p trackedProvider) begin(ctx context.Context) (_ context.Context, end func()) {
	c, call := p.calls, &providerCall{provider: p.Provider}
	ctx, call.cancel = context.WithCancel(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.active = append(c.active, call); c.stopped {
		call.cancel()
	}
	return ctx, func() {
		call.cancel()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.active = slices.DeleteFunc(c.active, func(other *providerCall) bool { return other == call })
	}
}

// Wrap implements keyprovider.Provider.
func (p trackedProvider) Wrap(ctx context.Context, plaintext, aad []byte) ([]byte, error) {
	ctx, end := p.begin(ctx)
	defer end()
	return p.Provider.Wrap(ctx, plaintext, aad)
}

// Unwrap implements keyprovider.Provider.
func (p trackedProvider) Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error) {
	ctx, end := p.begin(ctx)
	defer end()
	return p.Provider.Unwrap(ctx, wrapped, aad)
}

// Current implements keyprovider.Provider.
func (p trackedProvider) Current(ctx context.Context, wrapped []byte) (bool, error) {
	ctx, end := p.begin(ctx)
	defer end()
	return p.Provider.Current(ctx, wrapped)
}

// Dependencies implements keyprovider.Provider.
func (p trackedProvider) Dependencies(ctx context.Context) (keyprovider.Dependencies, error) {
	ctx, end := p.begin(ctx)
	defer end()
	return p.Provider.Dependencies(ctx)
}
