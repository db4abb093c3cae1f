package agenttls

import (
	"context"
	"time"

	"holdfast.dev/holdfast/internal/base/ascii"
	"holdfast.dev/holdfast/internal/consul/agent"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
)

// CutOff returns the nodes that an operator has revoked, according to the local state. While the
// servers accept plaintext, a revoked agent keeps its access and still reports its checks.
func (i Issuer) CutOff(ctx context.Context, now time.Time) (agent.CutOffNodes, error) {
	coverage, err := i.Coverage(ctx)
	if err != nil || coverage == gossipkeys.Plaintext || i.Files && !i.Issuing {
		return nil, err
	}
	store, err := i.Store()
	if err != nil {
		return nil, err
	}
	rows := newRecords(store)
	if err := rows.add(ctx, "", true); err != nil {
		return nil, err
	}
	nodes := agent.CutOffNodes{}
	for name, h := range rows.hosts {
		if h.Revoked && !h.Files {
			nodes[ascii.Lower(name)] = now.Sub(time.UnixMilli(h.RevokedAt)) < forgetAfter
		}
	}
	for name, h := range rows.hosts {
		if h.Key != "" { // the catalog does not distinguish two spellings of a name
			delete(nodes, ascii.Lower(name))
		}
	}
	return nodes, nil
}

// NoteAccess records that a caller has removed agent.AccessCheck from a node. If the node is
// revoked, its agent now has a certificate file, of which the cluster has no other record.
func (i Issuer) NoteAccess(ctx context.Context, node string) error {
	if !i.Files || !i.Issuing || node == "" {
		return nil
	}
	rows, err := i.load(ctx, node)
	if err != nil || !rows.host(node).Revoked {
		return err
	}
	rows.host(node).Files = true
	return rows.commit(ctx, node)
}
