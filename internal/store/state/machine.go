// Package state implements the deterministic state machine. It applies every request in the Raft
// log, in log order, and reports the results and effects.
//
// The package defines the command format in the log, the permissions that each request needs,
// request validation, and the semantics of etcd's requests on top of package mvcc. It manages leases,
// alarms, users, roles, members and the feature level, and defines the snapshot stream that
// transfers the entire state to another member. It uses no clocks, randomness, goroutines, files or
// network connections. Proposing requests, waiting for their results and watching keys belong to
// other packages.
//
// # Invariants
//
// The same entries produce the same rows, results, events and effects on every member, regardless
// of how they are grouped into Apply calls. Each Apply call writes one storage batch, which
// includes the applied index. If a command panics, each entry is written in its own batch instead
// (see poison.go). A failed request changes nothing. Before its first write, a request is
// flattened, authorized, validated, costed and checked against the state, in that order.
//
// # Concurrency
//
// Apply must not be called concurrently with itself. All other methods may be called at any time
// and see the state as of a complete batch. There are no locks: readers load immutable views, which
// Apply replaces after its batch has been stored.
//
// # Key schema
//
// The keys of the machine's metadata rows start with a zero byte, followed by one byte that
// identifies the table. See rows.go and docs/formats/state.md.
package state

import (
	"errors"
	"fmt"
	"sync/atomic"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/access"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Options configures a Machine.
type Options struct {
	// MaxLevel is the highest feature level that this machine supports. If zero, the constant
	// MaxLevel is used. Tests set a lower value.
	MaxLevel uint32
	// Unseal decrypts a replicated secret of this cluster. Tools that apply no entries may leave
	// Unseal nil. If Unseal is nil, the machine cannot use an encryption configuration.
	Unseal func(purpose, place string, sealed []byte) ([]byte, error)
	// Workers, if set, look up keys before an entry is applied. They affect only its speed.
	Workers mvcc.Workers
	// TestHook is nil except in tests. While a command is being applied, the hook is called with
	// each key that the command has written and with the peer URLs of each membership change. Tests
	// panic in the hook to simulate a bug in a command.
	TestHook func(name []byte)
}

// Fatal state machine errors. These errors are never returned as the result of a request.
var (
	ErrNotBootstrapped = errors.New("state: the storage engine contains no state")
	errBootstrapped    = errors.New("state: the storage engine already contains a state")
	ErrGap             = errors.New("state: gap in log entries")
	ErrLevelUnknown    = errors.New("state: the cluster has a higher feature level than this build knows")
	ErrBadRow          = errors.New("state: malformed row")
	ErrBroken          = errors.New("state: an earlier Apply failed")
)

// clusterView is an immutable view of the machine's cluster metadata. Apply publishes a new view
// instead of modifying the current view.
type clusterView struct {
	cluster uint64
	level   uint32
	secure  bool
	members []memberRow // sorted by ID
	removed []uint64    // sorted
	alarms  []Alarm     // sorted by kind and then by member

	causes   map[uint64]AlarmCause // of each NOSPACE alarm, by member
	readOnly *ReadOnly             // nil if the cluster accepts writes
}

// Machine is the state machine of one member.
type Machine struct {
	engine   *storage.Engine
	spaces   [mvcc.SpaceSystem + 1]*mvcc.Space
	maxLevel uint32 // highest feature level that this build supports
	limits   readLimits
	workers  mvcc.Workers

	applied atomic.Uint64
	time    atomic.Int64
	cluster atomic.Pointer[clusterView]
	auth    atomic.Pointer[AuthView]
	access  atomic.Pointer[access.View]
	unseal  func(purpose, place string, sealed []byte) ([]byte, error)

	encryption atomic.Pointer[Encryption]
	refusals   atomic.Pointer[Refusals]

	// Only Apply uses the fields below.
	clock       appliedRow
	windows     windows
	revoked     bool // whether any revocation was ever written; if not, revocation lookups are skipped
	batch       *storage.Batch
	broken      error
	skip        EntryID // entry to skip, if not zero
	fixedPanics []fixedPanic
	testHook    func(name []byte)
}

// Bootstrap writes the initial rows of a cluster into an empty engine. Every initial member must
// pass the same members, in any order. secure indicates that peers authenticate each other, which
// is required for storing replicated secrets.
func Bootstrap(e *storage.Engine, cluster uint64, members []Member, level uint32, secure bool) error {
	if cluster == 0 || level < FirstLevel || level > MaxLevel {
		return fmt.Errorf("state: bootstrap: invalid cluster ID %x or feature level %d", cluster, level)
	}
	if _, ok, err := e.Get(clusterKey(), nil); err != nil {
		return fmt.Errorf("state: bootstrap: %w", err)
	} else if ok {
		return errBootstrapped
	}
	b := e.NewBatch()
	defer b.Close()
	voters := 0
	seen := map[uint64]bool{}
	for _, m := range members {
		if m.ID == 0 || seen[m.ID] || len(m.PeerURLs) == 0 {
			return fmt.Errorf("state: bootstrap: member %x is a duplicate or has no peer URL", m.ID)
		}
		seen[m.ID] = true
		if !m.Learner {
			voters++
		}
		row := memberRow{Member: m}
		b.Set(memberKey(m.ID), row.encode())
	}
	if voters == 0 {
		return errors.New("state: bootstrap: no voting member")
	}
	if err := prepareEngine(e, level); err != nil {
		return fmt.Errorf("state: bootstrap: %w", err)
	}
	b.Set(clusterKey(), clusterRow{cluster: cluster, level: level, secure: secure}.encode())
	b.Set(authKey(), authRow{revision: 1}.encode())
	b.Set(appliedKey(), appliedRow{}.encode())
	if err := e.Apply(b); err != nil {
		return fmt.Errorf("state: bootstrap: %w", err)
	}
	return nil
}

// Open returns the machine whose state is stored in e. Open loads metadata such as members, users
// and roles, and its cost does not depend on the number of keys.
func Open(e *storage.Engine, o Options) (*Machine, error) {
	if o.MaxLevel == 0 {
		o.MaxLevel = MaxLevel
	}
	m := &Machine{engine: e, maxLevel: o.MaxLevel, unseal: o.Unseal, workers: o.Workers, limits: readLimits{MaxTxnRead, MaxEntryRead}, fixedPanics: fixedPanics(), testHook: o.TestHook}
	if err := m.load(); err != nil {
		return nil, err
	}
	m.batch = e.NewBatch()
	return m, nil
}

// load reads the rows that the machine keeps in memory. It also restores the in-memory state after
// a panic in Apply.
func (m *Machine) load() error {
	e := m.engine
	view, clock, err := loadCluster(e)
	if err != nil {
		return err
	}
	if view.level > m.maxLevel {
		return fmt.Errorf("%w: the cluster is at level %d, but this build supports only level %d", ErrLevelUnknown, view.level, m.maxLevel)
	}
	auth, err := loadAuth(e)
	if err != nil {
		return err
	}
	grants, err := loadAccess(e)
	if err != nil {
		return err
	}
	if m.windows, err = loadWindows(e); err != nil {
		return err
	}
	refusals, err := loadRefusals(e)
	if err != nil {
		return err
	}
	for _, id := range mvcc.Spaces() {
		if m.spaces[id] != nil {
			continue // a space's in-memory data changes only after a batch has been stored
		}
		if m.spaces[id], err = mvcc.OpenSpace(e, id); err != nil {
			return fmt.Errorf("state: open space %d: %w", id, err)
		}
	}
	m.fitCache()
	if m.revoked, err = m.anyRevoked(); err != nil {
		return err
	}
	encryption, err := m.loadEncryption(func(q mvcc.Query) (mvcc.Page, error) { return m.spaces[mvcc.SpaceCA].Read(e, q) }, view)
	if err != nil {
		return fmt.Errorf("state: open: %w", err)
	}
	m.encryption.Store(encryption)
	m.clock = clock
	m.time.Store(clock.time)
	m.applied.Store(clock.Index)
	m.cluster.Store(view)
	m.auth.Store(auth)
	m.access.Store(grants)
	m.refusals.Store(refusals)
	return nil
}

// fitCache sizes the engine's cache for the current keys of the two key-value stores. Their history
// counts only with its share of the indexes and filters.
func (m *Machine) fitCache() {
	var data int64
	for _, id := range [...]mvcc.SpaceID{mvcc.SpaceEtcd, mvcc.SpaceConsulKV} {
		data += m.spaces[id].LiveBytes() + m.spaces[id].Bytes()/16
	}
	m.engine.FitCache(data)
}

// Close releases the machine's resources but leaves the engine open. No other method may be called
// during or after Close.
func (m *Machine) Close() error {
	if m.batch == nil {
		return nil
	}
	err := m.batch.Close()
	m.batch, m.broken = nil, ErrBroken
	return err
}

// Space returns the keyspace with the given ID, or nil if the ID is unknown.
func (m *Machine) Space(id mvcc.SpaceID) *mvcc.Space {
	if int(id) >= len(m.spaces) {
		return nil
	}
	return m.spaces[id]
}

// Engine returns the machine's storage engine.
func (m *Machine) Engine() *storage.Engine { return m.engine }

// Applied returns the index of the last applied entry.
func (m *Machine) Applied() uint64 { return m.applied.Load() }

// Time returns the time of the last applied entry in Unix milliseconds.
func (m *Machine) Time() int64 { return m.time.Load() }

// ClusterID returns the cluster's ID.
func (m *Machine) ClusterID() uint64 { return m.cluster.Load().cluster }

// FeatureLevel returns the cluster's feature level.
func (m *Machine) FeatureLevel() uint32 { return m.cluster.Load().level }

// Secure reports whether the cluster was created with authenticated peers.
func (m *Machine) Secure() bool { return m.cluster.Load().secure }

// Members returns all members, sorted by ID. The caller must not modify the slices in the returned
// members.
func (m *Machine) Members() []Member { return m.cluster.Load().list() }

func (v *clusterView) list() []Member {
	list := make([]Member, len(v.members))
	for i := range v.members {
		list[i] = v.members[i].Member
	}
	return list
}

// Member returns the member with the given ID.
func (m *Machine) Member(id uint64) (Member, bool) {
	row := m.cluster.Load().member(id)
	if row == nil {
		return Member{}, false
	}
	return row.Member, true
}

// MemberLevel returns the highest feature level that a member has published, or 0 if it has not
// published a level yet.
func (m *Machine) MemberLevel(id uint64) uint32 {
	row := m.cluster.Load().member(id)
	if row == nil {
		return 0
	}
	return row.level
}

// ConfState returns the sorted IDs of the voters and of the learners. Raft uses these IDs as its
// initial configuration.
func (m *Machine) ConfState() (voters, learners []uint64) { return m.cluster.Load().confState() }

func (v *clusterView) confState() (voters, learners []uint64) {
	for i := range v.members {
		if v.members[i].Learner {
			learners = append(learners, v.members[i].ID)
		} else {
			voters = append(voters, v.members[i].ID)
		}
	}
	return voters, learners
}

// Alarms returns all raised alarms, sorted by kind and then by member. The caller must not modify
// the slice.
func (m *Machine) Alarms() []Alarm { return m.cluster.Load().alarms }

// HasAlarm reports whether any member has an alarm of the given kind.
func (m *Machine) HasAlarm(kind AlarmKind) bool { return m.cluster.Load().alarmed(kind) }

func (v *clusterView) alarmed(kind AlarmKind) bool {
	for i := range v.alarms {
		if v.alarms[i].Kind == kind {
			return true
		}
	}
	return false
}

// Auth returns an immutable view of the current auth store.
func (m *Machine) Auth() *AuthView { return m.auth.Load() }

// RevokedKey returns the SpaceCA key that marks cert as revoked.
func RevokedKey(cert policy.Certificate) []byte {
	key := make([]byte, 0, len(revokedPrefix)+len(cert.Issuer)+1+len(cert.Serial))
	key = append(append(key, revokedPrefix...), cert.Issuer...)
	return append(append(key, '/'), cert.Serial...)
}

// Revoked reports whether cert is revoked.
func (m *Machine) Revoked(cert policy.Certificate) (bool, error) {
	return m.exists(RevokedKey(cert))
}

func (m *Machine) exists(key []byte) (bool, error) {
	page, err := m.spaces[mvcc.SpaceCA].Read(m.engine, mvcc.Query{
		Span: storage.KeySpan(key), Limit: 1, KeysOnly: true, NoCount: true,
	})
	if err != nil {
		return false, fmt.Errorf("state: failed to look up a revocation: %w", err)
	}
	return len(page.KVs) > 0, nil
}

func (m *Machine) anyRevoked() (bool, error) {
	page, err := m.spaces[mvcc.SpaceCA].Read(m.engine, mvcc.Query{Span: revokedSpan(), Limit: 1, KeysOnly: true, NoCount: true})
	if err != nil {
		return false, fmt.Errorf("state: failed to read revocations: %w", err)
	}
	return len(page.KVs) > 0, nil
}
