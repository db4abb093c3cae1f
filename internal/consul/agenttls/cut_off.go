package agenttls

import (
	"context"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
)

// Revocations caches the rows of the nodes that have been revoked. The zero value is ready for use.
type Revocations struct {
	mu       sync.Mutex
	store    Store
	revision int64
	hosts    map[string]*host // by lowercase name
}

// read returns the rows according to the local state. The caller must not modify them.
func (r *Revocations) read(ctx context.Context, store Store) (map[string]*host, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	revision, _ := store.AgentTLSVersion()
	if store == r.store && revision == r.revision {
		return r.hosts, nil
	}
	rows := newRecords(store)
	if err := rows.add(ctx, "", true); err != nil {
		return nil, err
	}
	hosts := map[string]*host{}
	for name, h := range rows.hosts {
		if other := hosts[ascii.Lower(name)]; (h.Revoked || h.RevokedAt != 0) && (other == nil || h.RevokedAt > other.RevokedAt) {
			hosts[ascii.Lower(name)] = h
		}
	}
	for name, h := range rows.hosts {
		if name = ascii.Lower(name); h.Key != "" && hosts[name] != nil { // the catalog does not distinguish two spellings of a name
			hosts[name] = h
		}
	}
	r.store, r.revision, r.hosts = store, revision, hosts
	return hosts, nil
}

// CutOff returns the nodes that an operator has revoked, according to the local state. While the
// servers accept plaintext, a revoked agent keeps its access and still reports its checks.
func (i Issuer) CutOff(ctx context.Context, cache *Revocations, now time.Time) (agent.CutOffNodes, error) {
	coverage, err := i.Coverage(ctx)
	if err != nil || coverage == gossipkeys.Plaintext || i.Files && !i.Issuing {
		return nil, err
	}
	store, err := i.Store()
	if err != nil {
		return nil, err
	}
	hosts, err := cache.read(ctx, store)
	nodes := agent.CutOffNodes{}
	for name, h := range hosts {
		switch {
		case h.Returned:
			nodes[name] = agent.Returned
		case !h.Revoked || i.Files && !h.Withdraw:
		case now.Sub(time.UnixMilli(h.RevokedAt)) < forgetAfter:
			nodes[name] = agent.CutOffLately
		default:
			nodes[name] = agent.CutOffLongAgo
		}
	}
	return nodes, err
}

// NoteAccess records that the agent of a node has synchronized it with a certificate file, of which
// the cluster has no other record.
func (i Issuer) NoteAccess(ctx context.Context, node string) error {
	if !i.Files || !i.Issuing || node == "" {
		return nil
	}
	rows, err := i.load(ctx, node)
	if err != nil || !rows.host(node).Revoked {
		return err
	}
	rows.host(node).Returned = true
	return rows.commit(ctx, node)
}
