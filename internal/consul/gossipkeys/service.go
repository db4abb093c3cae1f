package gossipkeys

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const sealPurpose, sealPlace = "gossip key", "gossip"

// Coverage tells which agents have certificates from the cluster.
type Coverage uint8

// Values of Coverage.
const (
	Uncertified   Coverage = iota // the cluster does not require certificates that it issues
	Plaintext                     // RPC may be plaintext, so the keyring must not be replicated
	SomeCertified                 // agents have certificates from the cluster or certificate files
	AllCertified
)

// Issuer is the part of a cluster that issues certificates to agents.
type Issuer interface {
	// Coverage reads the local state.
	Coverage(ctx context.Context) (Coverage, error)
	Hosts(ctx context.Context) (Hosts, error)
	// Admit returns an error unless the certificate of who, which claims a node name, may fetch the
	// keys. It must see every revocation that was acknowledged before the call. issued is false for
	// a certificate that the cluster cannot revoke.
	Admit(ctx context.Context, who policy.Principal, node string) (issued bool, err error)
}

// Options configure a Service.
type Options struct {
	// Core returns the server's member, or an error if it has none.
	Core func() (*core.Core, error)
	// Agent returns the server's agent, or nil if the server does not gossip.
	Agent   func() *agent.Agent
	Issuer  Issuer
	Secrets caspace.Secrets // nil in Consul mode
	System  policy.Principal
	Now     func() time.Time
	Rand    io.Reader
	Log     *slog.Logger
	// LastRemoved returns the last removed member, if any, and whether it knows the key of a CA that
	// is still trusted. It is nil in Consul mode, whose servers share no CA key.
	LastRemoved func(context.Context) (member string, knowsCA bool, err error)
}

// Service is the part of a server that manages the keyring.
type Service struct {
	o       Options
	watcher chan struct{} // holds a token while a call polls the local state; see awaitChange

	mu       sync.Mutex           // leaf lock
	woken    chan struct{}        // closed when the polling call has seen a change
	lagging  map[string]time.Time // when Behind first saw each agent behind
	departed map[string]time.Time // when mayBeRestarting first saw that each agent had left
}

// NewService returns a Service. A server that gossips must also call Run.
func NewService(o Options) *Service {
	return &Service{o: o, watcher: make(chan struct{}, 1), woken: make(chan struct{})}
}

var errConcurrent = fault.New(fault.Unavailable, "the gossip keyring was changed concurrently").WithHint("repeat the command")

// snapshot is the keyring together with the state that determines how it is distributed.
type snapshot struct {
	ring
	core     *core.Core
	cluster  uint64
	coverage Coverage
	ready    bool // the keyring is or may become replicated
}

// version changes whenever agents have something to fetch or to report.
func (n *snapshot) version() string {
	return fmt.Sprintf("%x/%d/%t", n.cluster, n.revision, n.ready)
}

func (s *Service) row() []byte {
	if s.o.Secrets != nil {
		return []byte(caspace.SealedGossipKeyRow)
	}
	return []byte(caspace.PlainGossipKeyRow)
}

func (s *Service) load(ctx context.Context, serializable bool) (*snapshot, error) {
	c, err := s.o.Core()
	if err != nil {
		return nil, err
	}
	rows, err := c.Membership.InternalRows(ctx, mvcc.SpaceCA, storage.KeySpan(s.row()), serializable)
	if err != nil {
		return nil, err
	}
	n := &snapshot{core: c, cluster: rows.Cluster}
	for _, kv := range rows.KVs {
		value := kv.Value
		if s.o.Secrets != nil {
			if value, err = s.o.Secrets.Open(sealPurpose, sealPlace, value); err != nil {
				return nil, err
			}
		}
		if n.ring, err = decodeRing(value); err != nil {
			return nil, err
		}
		n.revision = kv.ModRevision
	}
	if n.coverage, err = s.o.Issuer.Coverage(ctx); err != nil {
		return nil, err
	}
	n.ready = n.replicated || rows.Level >= state.AgentLevel && n.coverage >= SomeCertified
	return n, nil
}

// current returns the keyring as of a linearizable read, after it has made the changes that follow
// from a restore or from a return to plaintext.
func (s *Service) current(ctx context.Context) (*snapshot, error) {
	n, err := s.load(ctx, false)
	switch {
	case err != nil || !n.replicated:
		return n, err
	case n.coverage == Plaintext:
		n.Keys, n.replicated, n.ready = nil, false, false
	case s.o.Secrets == nil && n.Cluster != n.cluster:
		if k := s.o.Agent().ConfiguredKey(); k != nil && n.index(k) < 0 && !slices.Contains(n.Retired, idOf(k)) {
			s.o.Log.Warn("the configured gossip key is unknown to the restored keyring, and replaces it", "hint", "unless the key is newer than the backup, rotate it with `holdfast consul keyring`")
			n.Keys = []key{{Secret: k}}
		}
	default:
		return n, nil
	}
	return n, s.store(ctx, n)
}

// ownKeys returns the keys that this server's agent uses.
func (s *Service) ownKeys() (keys [][]byte) {
	if a := s.o.Agent(); a != nil {
		keys = a.Keyring().Keys
	}
	return keys
}

// store writes the keyring of n, unless the row has changed since n was read or stored.
func (s *Service) store(ctx context.Context, n *snapshot) (err error) {
	span := storage.KeySpan(s.row())
	op := state.Op{Delete: &state.Delete{Space: mvcc.SpaceCA, Span: span}}
	if len(n.Keys) > 0 {
		value := n.Keys[0].Secret
		if n.Cluster = n.cluster; n.replicated {
			value, err = json.Marshal(n.ring)
		}
		if err == nil && s.o.Secrets != nil {
			value, err = s.o.Secrets.Seal(sealPurpose, sealPlace, value)
		}
		if err != nil {
			return err
		}
		op = state.Op{Put: &state.Put{Space: mvcc.SpaceCA, Key: s.row(), Value: value}}
	}
	result, err := n.core.Txn(ctx, s.o.System, &state.Txn{
		Space: mvcc.SpaceCA, Success: []state.Op{op},
		Compare: []state.Compare{{Target: state.CompareMod, Result: state.CompareEqual, Span: span, Number: n.revision}},
	}, false)
	if err != nil {
		return err
	}
	if !result.Succeeded {
		return errConcurrent
	}
	n.revision = result.Revision
	return nil
}

func (s *Service) newKey() ([]byte, error) {
	secret := make([]byte, keySize)
	_, err := io.ReadFull(s.o.Rand, secret)
	return secret, err
}

// PrimaryKey returns the primary key of a cluster under `holdfast server`. The first call creates
// the key. The caller must authorize the request.
func (s *Service) PrimaryKey(ctx context.Context) ([]byte, error) {
	for {
		n, err := s.load(ctx, false)
		if err != nil {
			return nil, err
		}
		if len(n.Keys) > 0 {
			return n.Keys[0].Secret, nil
		}
		secret, err := s.newKey()
		if err != nil {
			return nil, err
		}
		n.Keys = []key{{Secret: secret}}
		if err := s.store(ctx, n); err != nil && !errors.Is(err, errConcurrent) {
			return nil, err
		}
	}
}
