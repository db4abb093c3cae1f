package core

import (
	"context"
	"strings"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// agentTLSPrefix is the prefix of the keys in SpaceSystem that package agenttls owns.
const agentTLSPrefix = "agent-tls/"

// AgentTLS stores the rows of package agenttls.
type AgentTLS struct{ *base }

// AgentTLSRow is a row of package agenttls. The rows contain no secrets.
type AgentTLSRow struct {
	Key      string
	Value    []byte
	Revision int64 // 0 if the row does not exist
}

// AgentTLSRows returns the row with the given key, or all rows if key is empty. The caller must
// authorize the request.
func (t *AgentTLS) AgentTLSRows(ctx context.Context, key string, serializable bool) (rows []AgentTLSRow, err error) {
	if err := t.checkRead(ctx, serializable); err != nil {
		return nil, err
	}
	span := storage.KeySpan([]byte(agentTLSPrefix + key))
	if key == "" {
		span.End = []byte(agentTLSPrefix + "\xff")
	}
	err = t.readStale(t.system, func(machine *state.Machine, _ policy.Principal) error {
		page, err := machine.Space(mvcc.SpaceSystem).Read(machine.Engine(), mvcc.Query{Span: span, NoCount: true})
		if err != nil {
			return err
		}
		rows = rows[:0]
		for _, kv := range page.KVs {
			rows = append(rows, AgentTLSRow{strings.TrimPrefix(string(kv.Key), agentTLSPrefix), kv.Value, kv.ModRevision})
		}
		return nil
	})
	return rows, err
}

// AgentTLSVersion returns a revision that changes with every row, and the feature level, according
// to the local state.
func (t *AgentTLS) AgentTLSVersion() (revision int64, level uint32) {
	g := t.acquire()
	defer g.release()
	return g.machine.Space(mvcc.SpaceSystem).Revision(), g.machine.FeatureLevel()
}

// WriteAgentTLS writes rows atomically, provided that each of them still has its Revision. A row
// without a value is deleted. The caller must authorize the request. The rows are written only
// after every member has been upgraded to a version that enforces them.
func (t *AgentTLS) WriteAgentTLS(ctx context.Context, rows ...AgentTLSRow) (written bool, err error) {
	if err := t.awaitLevel(ctx); err != nil {
		return false, err
	}
	txn := &state.Txn{Space: mvcc.SpaceSystem}
	for _, row := range rows {
		key := []byte(agentTLSPrefix + row.Key)
		txn.Compare = append(txn.Compare, state.Compare{Target: state.CompareMod, Result: state.CompareEqual, Span: storage.KeySpan(key), Number: row.Revision})
		op := state.Op{Put: &state.Put{Space: mvcc.SpaceSystem, Key: key, Value: row.Value}}
		if row.Value == nil {
			op = state.Op{Delete: &state.Delete{Space: mvcc.SpaceSystem, Span: storage.KeySpan(key)}}
		}
		txn.Success = append(txn.Success, op)
	}
	result, err := call[*state.TxnResult](t.base, ctx, t.system, txn)
	return err == nil && result.Succeeded, err
}
