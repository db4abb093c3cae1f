package node

import (
	"bytes"
	"context"

	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// KeyMaterialForTest returns the names of the current rows that hold keys, by their values.
func (n *Node) KeyMaterialForTest(ctx context.Context) (map[string]string, error) {
	page, err := n.Core.Range(ctx, member.Self, core.RangeRequest{Space: mvcc.SpaceCA, Query: mvcc.Query{Span: storage.Span{Start: []byte{0}}}})
	names := map[string]string{}
	for _, kv := range page.KVs {
		for _, prefix := range []string{"secret/", "backup/root-key", "backup/recovery"} {
			if bytes.HasPrefix(kv.Key, []byte(prefix)) {
				names[string(kv.Value)] = string(kv.Key)
			}
		}
	}
	return names, err
}

// RawStateForTest returns a snapshot, which contains every row of the storage engine.
func (n *Node) RawStateForTest() ([]byte, error) {
	s, err := n.Core.Snapshot()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	var b bytes.Buffer
	_, err = s.WriteTo(&b)
	return b.Bytes(), err
}
