package gossipkeys

import (
	"bytes"
	"context"
	"crypto/hmac"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

const (
	// MaxWait is how long a server holds a fetch while nothing changes.
	MaxWait = 20 * time.Second

	pollEvery    = 250 * time.Millisecond // how often a waiting server reads its copy of the keyring
	reportPrefix = "gossip-report/"       // in SpaceSystem, followed by the node name
	maxName      = 255
	actionFetch  = "gossip keyring fetch"
)

// Report describes the keyring that an agent has stored.
type Report struct {
	Keys       []string `json:"keys"` // IDs, primary key first
	Replicated bool     `json:"replicated,omitempty"`
	Failed     bool     `json:"failed,omitempty"` // the agent could not store the last keyring
}

// reportRow is the replicated row of a Report.
type reportRow struct {
	Report
	// Holder is the name in the agent's certificate. It is empty if the cluster did not issue the
	// certificate.
	Holder string `json:"holder,omitempty"`
}

func decodeReport(value []byte) (r reportRow, err error) {
	err = json.Unmarshal(value, &r)
	return r, err
}

// Query is an agent's request for the keyring.
type Query struct {
	Node   string `json:"node"`
	Report Report `json:"report"`
	Proof  []byte `json:"proof,omitempty"` // see proofOf
	// Version, if it is still current, makes the server wait for up to MaxWait.
	Version string `json:"version,omitempty"`
}

// Keyring is the response to a Query.
type Keyring struct {
	Version string `json:"version"`
	// Keys has the primary key first. Unless Replicated is set, keys travel by gossip, and Keys
	// serves only an agent that cannot join the pool.
	Keys       [][]byte `json:"keys,omitempty"`
	Replicated bool     `json:"replicated,omitempty"`
}

var (
	errBadQuery = fault.New(fault.Invalid, "malformed request for the gossip keyring")
	errNoProof  = fault.New(fault.Denied, "an agent with certificate files must know a current gossip key").
			WithHint("set encrypt to the primary key that `holdfast consul keyring -list` shows, and restart the agent")
)

// FetchKeyring records what an agent has stored, and returns what it should store. who is the
// principal of the agent's connection, or the system for the server's own agent.
func (s *Service) FetchKeyring(ctx context.Context, who policy.Principal, q Query) (Keyring, error) {
	malformed := func(id string) bool { return len(id) != len(idOf(nil)) }
	if q.Node == "" || len(q.Node) > maxName || len(q.Report.Keys) > maxKeys || slices.ContainsFunc(q.Report.Keys, malformed) {
		return Keyring{}, errBadQuery
	}
	k, err := s.fetch(ctx, who, q)
	if err != nil || k.Version != q.Version || k.Version == "" {
		return k, err
	}
	s.awaitChange(ctx, q.Version, MaxWait)
	return s.fetch(ctx, who, q)
}

func (s *Service) fetch(ctx context.Context, who policy.Principal, q Query) (Keyring, error) {
	n, err := s.current(ctx)
	if err != nil {
		return Keyring{}, err
	}
	k := Keyring{Version: n.version(), Keys: n.secrets(), Replicated: n.replicated}
	own := s.ownKeys()
	if len(k.Keys) == 0 && (!n.ready || len(own) == 0) {
		return k, nil
	}
	if len(k.Keys) > 0 && len(own) > 0 && !n.replicated && who.Kind() != policy.System {
		k.Keys = own // `consul keyring` does not update the row
	}
	if n.replicated {
		own = k.Keys
	}
	holder, err := s.admit(ctx, n, who, q, own)
	if err != nil {
		n.core.RecordRefusal(who, actionFetch, err)
		return Keyring{}, err
	}
	if ids := idsOf(k.Keys); who.Kind() != policy.System && slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(q.Report.Keys, id) }) {
		n.core.RecordUse(who, actionFetch, "keys="+strings.Join(ids, ","))
	}
	if n.ready {
		// A cluster that is full or read-only must still provide the keys.
		if err := s.record(ctx, n, q.Node, reportRow{q.Report, holder}); err != nil {
			s.o.Log.Debug("failed to record an agent's gossip keys", "node", q.Node, "error", err)
			k.Version = "" // the agent reports again soon
		}
	}
	return k, nil
}

// admit returns reportRow.Holder for a caller that may fetch the keyring. A certificate file does
// not show that its holder is an agent, so such a caller must also know one of the keys.
func (s *Service) admit(ctx context.Context, n *snapshot, who policy.Principal, q Query, keys [][]byte) (holder string, err error) {
	if who.Kind() == policy.System {
		if n.coverage == AllCertified {
			holder = q.Node
		}
		return holder, nil
	}
	if _, ok := who.Certificate(); !ok {
		return "", ErrNotAdmitted
	}
	issued, err := s.o.Issuer.Admit(ctx, who, q.Node)
	switch {
	case err != nil:
		return "", err
	case issued:
		return who.Name(), nil
	case slices.ContainsFunc(keys, func(k []byte) bool { return hmac.Equal(q.Proof, proofOf(k, q.Node)) }):
		return "", nil
	}
	return "", errNoProof
}

// ErrNotAdmitted means that the caller's certificate does not entitle it to the keyring.
var ErrNotAdmitted = fault.New(fault.Denied, "only an agent with a valid certificate may fetch the gossip keyring")

// record writes a report if it has changed. An agent cannot replace the report of an agent that has
// its own certificate.
func (s *Service) record(ctx context.Context, n *snapshot, node string, r reportRow) error {
	name := []byte(reportPrefix + node)
	rows, err := n.core.Membership.InternalRows(ctx, mvcc.SpaceSystem, storage.KeySpan(name), true)
	if err != nil {
		return err
	}
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	for _, kv := range rows.KVs {
		old, err := decodeReport(kv.Value)
		if bytes.Equal(kv.Value, value) || r.Holder != node && r.Holder != "" && err == nil && (old.Holder == node || old.Holder == "") {
			return nil
		}
	}
	_, err = n.core.Put(ctx, s.o.System, &state.Put{Space: mvcc.SpaceSystem, Key: name, Value: value})
	return err
}

// awaitChange returns when the local state has another version, or after limit. Only one of the
// waiting calls polls, and it wakes the others.
func (s *Service) awaitChange(ctx context.Context, version string, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	changed := func() bool {
		n, err := s.load(ctx, true)
		return err != nil || ctx.Err() != nil || n.version() != version
	}
	for {
		s.mu.Lock()
		woken := s.woken
		s.mu.Unlock()
		if changed() {
			return
		}
		select {
		case <-ctx.Done():
		case <-woken:
		case s.watcher <- struct{}{}:
			for !changed() && wait.For(ctx, pollEvery) {
			}
			if ctx.Err() == nil {
				s.mu.Lock()
				close(s.woken)
				s.woken = make(chan struct{})
				s.mu.Unlock()
			}
			<-s.watcher
		}
	}
}
