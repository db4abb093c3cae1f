package core

import (
	"context"
	"sync"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// generation is a reference-counted state machine. Installing a snapshot starts a new generation,
// and the old state machine is closed when its last reader finishes.
type generation struct {
	machine *state.Machine
	refs    atomic.Int64 // number of readers, plus one while this is the current generation
	once    sync.Once
	drained chan struct{}

	current context.Context // canceled when a newer generation replaces this generation
	end     context.CancelFunc
}

func newGeneration(m *state.Machine) *generation {
	g := &generation{machine: m, drained: make(chan struct{})}
	g.current, g.end = context.WithCancel(context.Background())
	g.refs.Store(1)
	return g
}

// currentMachine holds this member's current state machine.
type currentMachine struct {
	current  atomic.Pointer[generation]
	installs atomic.Int64 // number of times the state machine has been replaced
}

// acquire returns the current generation. Its state machine stays open until release is called.
func (c *currentMachine) acquire() *generation {
	for {
		g := c.current.Load()
		// A generation with no references was retired after the load above and must not be reused.
		for n := g.refs.Load(); n > 0; n = g.refs.Load() {
			if g.refs.CompareAndSwap(n, n+1) {
				return g
			}
		}
		if g == c.current.Load() {
			// The generation was retired without a successor, which means that Release was called.
			// Callers must not read from storage after Release.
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

// retire drops the reference that a generation holds while it is current.
func (g *generation) retire() {
	g.end()
	g.release()
}

// released reports whether g, which the caller has acquired, was retired without a successor. Its
// engine may then be closed. Handshakes check this, because a dial can outlive the request that began it.
func (c *currentMachine) released(g *generation) bool {
	return g.current.Err() != nil && g == c.current.Load()
}

// Revoked reports whether a certificate is revoked, according to this member's applied state.
func (c *currentMachine) Revoked(cert policy.Certificate) (bool, error) {
	g := c.acquire()
	defer g.release()
	if c.released(g) {
		return false, ErrStopped
	}
	return g.machine.Revoked(cert)
}

// AuthorityRow returns the value of a row of SpaceCA in this member's applied state, or nil. Like
// Revoked, it is meant for handshakes, which must succeed on a member that refuses reads.
func (c *currentMachine) AuthorityRow(key []byte) ([]byte, error) {
	g := c.acquire()
	defer g.release()
	if c.released(g) {
		return nil, ErrStopped
	}

	page, err := g.machine.Space(mvcc.SpaceCA).Read(g.machine.Engine(), mvcc.Query{Span: storage.KeySpan(key), Limit: 1, NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return page.KVs[0].Value, nil
}

func (c *currentMachine) memberList() []state.Member {
	g := c.acquire()
	defer g.release()
	return g.machine.Members()
}

func (c *currentMachine) featureLevel() uint32 {
	g := c.acquire()
	defer g.release()
	return g.machine.FeatureLevel()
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

// permissions returns a value that changes whenever the permissions in the state change.
func (c *currentMachine) permissions() state.ReadPermissions {
	g := c.acquire()
	defer g.release()
	return g.machine.ReadPermissions()
}

// EncryptionInForce returns the active encryption configuration. See state.Machine.
func (c *currentMachine) EncryptionInForce() ([]byte, error) {
	g := c.acquire()
	defer g.release()
	return g.machine.EncryptionInForce()
}
