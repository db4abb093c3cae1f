package state

import (
	"holdfast.dev/holdfast/internal/store/k8sencrypt"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

// The size of one step of CountKMSObjects.
const (
	kmsCountKeys  = 2000
	kmsCountBytes = 4 << 20
)

// CountKMSObjects reads one page of SpaceEtcd, starting at from, or at the first key if from is nil.
// It counts the values that kube-apiserver encrypted with each KMS key whose ID is in counts, and
// returns the start of the next page, or nil after the last page. It reads all keys, because an API
// server can use any prefix.
func (m *Machine) CountKMSObjects(from []byte, counts map[string]int64) (next []byte, err error) {
	if from == nil {
		from = []byte{0}
	}
	page, err := m.spaces[mvcc.SpaceEtcd].Read(m.engine, mvcc.Query{
		Span: storage.Span{Start: from}, Limit: kmsCountKeys, MaxBytes: kmsCountBytes, NoCount: true,
	})
	if err != nil {
		return nil, err
	}
	e := m.Encryption()
	for i := range page.KVs {
		kv := &page.KVs[i]
		id := k8sencrypt.ParseKMSKeyID(kv.Value)
		if id == nil && e != nil && e.Set != nil { // earlier releases encrypted such values again
			if plain, _, err := e.Set.Decrypt(kv.Key, kv.Value); err == nil {
				id = k8sencrypt.ParseKMSKeyID(plain)
			}
		}
		if n, ok := counts[string(id)]; ok {
			counts[string(id)] = n + 1
		}
	}
	if !page.More || len(page.KVs) == 0 {
		return nil, nil
	}
	return append(append(next, page.KVs[len(page.KVs)-1].Key...), 0), nil
}
