package agent

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/store/catalog"
)

// Agent is a service discovery agent. Its methods may be called from any goroutine, before, during
// and after Run.
type Agent struct {
	o Options

	// syncing is a one-slot semaphore that serializes catalog writes for this node. The semaphore
	// is held while the channel contains a value.
	syncing chan struct{}
	// compared is true once this node has been read from the catalog since the agent started. It is
	// guarded by syncing.
	compared bool
	// located is true once the catalog has had this agent's address. It is guarded like compared.
	located bool
	// nodeRejected is true while the catalog rejects this node, for example because another node
	// has its name. It is guarded by syncing.
	nodeRejected bool
	refused      refusals
	kick         chan struct{} // wakes the sync loop; capacity 1
	resync       chan struct{} // see Resync; capacity 1

	mu struct {
		sync.Mutex
		services     map[string]*service
		checks       map[string]*check
		goneServices map[string]credential // to be removed from the catalog; the value is what it was synced with
		goneChecks   map[string]credential
		changed      chan struct{}   // closed and replaced on every change
		running      context.Context // non-nil only while Run is running
		left         bool            // set by Leave; stops all catalog writes
		persistLog   failureLog      // logs failures to persist check results
	}
	runners sync.WaitGroup // check goroutines; added to only under mu and while running is set

	randMu sync.Mutex // guards o.Rand

	skipped index    // stored definitions that were skipped at startup; only Registrants changes later, under mu
	orphans []string // stored checks whose service does not exist; guarded by mu once New has returned

	gossip *gossip // nil if gossip is disabled
	events *ring
}

// service is a locally registered service. An update replaces the whole value; only synced,
// tagsChanged and the tags are modified in place, under mu.
type service struct {
	def         ServiceDefinition // without checks
	s           catalog.Service
	local       bool // defined in the configuration
	synced      bool
	tagsChanged bool // tags were changed locally and are not synced yet; takes precedence over EnableTagOverride
}

// New returns a new agent. It loads the definitions from the Store and the configuration, and opens
// the gossip sockets. The caller must call Run or Close.
func New(o Options) (*Agent, error) {
	switch {
	case o.Node.Name == "":
		return nil, errors.New("agent: a node name is required")
	case o.Directory == nil, o.Store == nil, o.Log == nil, o.Now == nil, o.Rand == nil:
		return nil, errors.New("agent: Directory, Store, Log, Now and Rand are required")
	}
	o.SyncInterval = cmp.Or(o.SyncInterval, defaultSyncInterval)
	o.ReapInterval = cmp.Or(o.ReapInterval, defaultReapInterval)
	o.ScriptTimeout = cmp.Or(o.ScriptTimeout, defaultScriptTimeout)
	a := &Agent{o: o, syncing: make(chan struct{}, 1), kick: make(chan struct{}, 1), resync: make(chan struct{}, 1), events: newRing()}
	a.mu.services = map[string]*service{}
	a.mu.checks = map[string]*check{}
	a.mu.goneServices = map[string]credential{}
	a.mu.goneChecks = map[string]credential{}
	a.mu.changed = make(chan struct{})
	if err := a.restoreAll(); err != nil {
		return nil, err
	}
	if o.Gossip != nil {
		g, err := newGossip(a, *o.Gossip)
		if err != nil {
			return nil, err
		}
		a.gossip = g
	}
	return a, nil
}

// Run runs the health checks, anti-entropy and gossip until ctx is done, and waits for them to
// stop. It returns an error if the agent is already running.
func (a *Agent) Run(ctx context.Context) error {
	var group sync.WaitGroup
	a.mu.Lock()
	if a.mu.running != nil {
		a.mu.Unlock()
		return errors.New("agent: already running")
	}
	a.mu.running = ctx
	for _, c := range a.mu.checks {
		a.startLocked(c)
	}
	a.mu.Unlock()
	group.Go(func() { a.syncLoop(ctx) })
	group.Go(func() { a.reapCritical(ctx) })
	if a.o.CutOff != nil {
		group.Go(func() { a.withdrawLoop(ctx) })
	}
	if a.gossip != nil {
		group.Go(func() { a.gossip.run(ctx) })
	}
	<-ctx.Done()
	a.mu.Lock()
	a.mu.running = nil
	for _, c := range a.mu.checks {
		a.stopLocked(c)
	}
	a.mu.Unlock()
	a.runners.Wait()
	group.Wait()
	a.persistAllResults()
	return nil
}

// Close releases the resources that New opened. Calling Close is required only if Run was never
// called. Close is a no-op after Run.
func (a *Agent) Close() error {
	if a.gossip == nil {
		return nil
	}
	a.gossip.log.off.Store(true)
	return a.gossip.serf.Shutdown()
}

// Node returns the node that this agent registers in the catalog.
func (a *Agent) Node() catalog.Node { return a.o.Node }

// Services returns the local services, sorted by ID.
func (a *Agent) Services() []ServiceState {
	a.mu.Lock()
	defer a.mu.Unlock()
	states := make([]ServiceState, 0, len(a.mu.services))
	for _, s := range a.mu.services {
		states = append(states, ServiceState{Service: s.s, Synced: s.synced})
	}
	slices.SortFunc(states, func(x, y ServiceState) int { return strings.Compare(x.ID, y.ID) })
	return states
}

// Service returns the local service with the given ID.
func (a *Agent) Service(id string) (ServiceState, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	s, ok := a.mu.services[id]
	if !ok {
		return ServiceState{}, false
	}
	return ServiceState{Service: s.s, Synced: s.synced}, true
}

// Checks returns the local checks, including maintenance checks, sorted by ID.
func (a *Agent) Checks() []CheckState {
	a.mu.Lock()
	defer a.mu.Unlock()
	states := make([]CheckState, 0, len(a.mu.checks))
	for _, id := range sortedKeys(a.mu.checks) {
		c := a.mu.checks[id]
		states = append(states, CheckState{Check: c.c})
	}
	return states
}

// Changed returns a channel that is closed at the next change of a local service or check.
func (a *Agent) Changed() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.mu.changed
}

func (a *Agent) changedLocked() {
	close(a.mu.changed)
	a.mu.changed = make(chan struct{})
}

// wake makes the sync loop check for changes.
func (a *Agent) wake() { wait.Signal(a.kick) }

// Resync makes the agent compare its node with the catalog soon. The catalog may have changed while
// the agent had no access to it.
func (a *Agent) Resync() { wait.Signal(a.resync) }

// stagger returns a random duration in [0, d).
func (a *Agent) stagger(d time.Duration) time.Duration {
	if d <= 0 {
		return 0
	}
	return time.Duration(binary.BigEndian.Uint64(a.randomBytes(8)) % uint64(d))
}

// randomBytes returns n random bytes. It panics if the source of randomness fails.
func (a *Agent) randomBytes(n int) []byte {
	a.randMu.Lock()
	defer a.randMu.Unlock()
	b := make([]byte, n)
	if _, err := io.ReadFull(a.o.Rand, b); err != nil {
		panic(fmt.Sprintf("agent: cannot read random bytes: %v", err))
	}
	return b
}
