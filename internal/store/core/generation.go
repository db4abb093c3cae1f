package core

import (
	"context"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// generation is one machine and the number of its readers. Installing a snapshot starts a new generation; the old machine is closed
// when its last reader has finished.
type generation struct {
	machine *state.Machine
	refs    atomic.Int64 // readers, and one while it is the current generation
	once    sync.Once
	drained chan struct{}

	current context.Context // ends when a newer generation replaces it
	end     context.CancelFunc
}

func newGeneration(m *state.Machine) *generation {
	g := &generation{machine: m, drained: make(chan struct{})}
	g.current, g.end = context.WithCancel(context.Background())
	g.refs.Store(1)
	return g
}

// currentMachine is the machine that this member has now.
type currentMachine struct {
	current  atomic.Pointer[generation]
	installs atomic.Int64 // how often the machine was replaced
}

// acquire returns the current machine. It stays open until release is called.
func (c *currentMachine) acquire() *generation {
	for {
		g := c.current.Load()
		// A generation with zero references was retired after the line above, and cannot be used again.
		for n := g.refs.Load(); n > 0; n = g.refs.Load() {
			if g.refs.CompareAndSwap(n, n+1) {
				return g
			}
		}
		if g == c.current.Load() {
			// Retired without a successor: Release was called. Later callers must not read the rows.
			g.refs.Add(1)
			return g
		}
	}
}

func (g *generation) release() {
	if g.refs.Add(-1) == 0 {
		g.once.Do(func() { close(g.drained) })
	}
}

// retire drops the reference that the current generation has.
func (g *generation) retire() {
	g.end()
	g.release()
}

// Revoked reports whether a certificate is revoked, by the entries that this member has applied.
func (c *currentMachine) Revoked(cert policy.Certificate) (bool, error) {
	g := c.acquire()
	defer g.release()
	return g.machine.Revoked(cert)
}

func (c *currentMachine) memberList() []state.Member {
	g := c.acquire()
	defer g.release()
	return g.machine.Members()
}

func (c *currentMachine) authView() *state.AuthView {
	g := c.acquire()
	defer g.release()
	return g.machine.Auth()
}

func (c *currentMachine) memberRow(id uint64) (state.Member, bool) {
	g := c.acquire()
	defer g.release()
	return g.machine.Member(id)
}

// EncryptionInForce returns the encryption configuration in force; see state.Machine.
func (c *currentMachine) EncryptionInForce() ([]byte, error) {
	g := c.acquire()
	defer g.release()
	return g.machine.EncryptionInForce()
}
