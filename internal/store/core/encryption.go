package core

import (
	"bytes"
	"io"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/turns"
	"holdfast.dev/holdfast/internal/store/k8sencrypt"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// encryptRequest returns r in the form in which it is proposed. If an encryption configuration has
// ever been declared, the values written to SpaceEtcd are encrypted, and the request records which
// configuration was used.
func (b *base) encryptRequest(r state.Request) (state.Request, error) {
	m := b.current.Load().machine
	e := m.Encryption()
	if e == nil {
		return r, nil
	}
	switch r := r.(type) {
	case *state.Put:
		if r.Space != mvcc.SpaceEtcd {
			return r, nil
		}
		if e.Set == nil {
			return nil, state.ErrEncryptionUnreadable
		}
		put, err := encrypter{e.At(m.FeatureLevel()), b.random}.put(r)
		return &state.Encrypted{Epoch: e.Epoch, Request: put}, err
	case *state.Txn:
		if r.Space != mvcc.SpaceEtcd {
			return r, nil
		}
		if e.Set == nil {
			return nil, state.ErrEncryptionUnreadable
		}
		txn, err := encrypter{e.At(m.FeatureLevel()), b.random}.txn(r)
		return &state.Encrypted{Epoch: e.Epoch, Request: txn}, err
	}
	return r, nil
}

// encrypter encrypts the values in writes.
type encrypter struct {
	set    *k8sencrypt.Set
	random io.Reader
}

func (e encrypter) put(p *state.Put) (*state.Put, error) {
	if p.IgnoreValue || !e.set.Covers(p.Key) {
		return p, nil
	}
	value, err := e.set.Encrypt(e.random, p.Key, p.Value)
	if err != nil {
		return nil, err
	}
	encrypted := *p
	encrypted.Value = value
	return &encrypted, nil
}

// txn returns an encrypted copy of t, because the caller may propose the original again.
func (e encrypter) txn(t *state.Txn) (*state.Txn, error) {
	out := *t
	out.Compare = slices.Clone(t.Compare)
	for i := range out.Compare {
		cmp := &out.Compare[i]
		switch {
		case cmp.Target != state.CompareValue:
		case !cmp.Span.SingleKey():
			if state.Covers(e.set, cmp.Span) {
				return nil, state.ErrValueRange
			}
		default:
			value, err := e.set.Encrypt(e.random, cmp.Span.Start, cmp.Value)
			if err != nil {
				return nil, err
			}
			cmp.Value = value
		}
	}
	var err error
	if out.Success, err = e.ops(t.Success); err != nil {
		return nil, err
	}
	out.Failure, err = e.ops(t.Failure)
	return &out, err
}

func (e encrypter) ops(ops []state.Op) ([]state.Op, error) {
	out := slices.Clone(ops)
	for i := range out {
		op := &out[i]
		var err error
		switch {
		case op.Put != nil:
			op.Put, err = e.put(op.Put)
		case op.Txn != nil:
			op.Txn, err = e.txn(op.Txn)
		case op.Range != nil && op.Range.Target == mvcc.SortByValue && state.Covers(e.set, op.Range.Span):
			err = state.ErrValueOrder
		}
		if err != nil {
			return nil, err
		}
	}
	return out, nil
}

// decryptValue returns the plaintext of a stored value. If decryption fails, decryptValue returns
// an error and never the ciphertext.
func decryptValue(e *state.Encryption, kv *mvcc.KV) ([]byte, error) {
	if kv.Value == nil {
		return nil, nil // only the key was requested
	}
	if e.Set == nil {
		return nil, state.ErrEncryptionUnreadable
	}
	plain, _, err := e.Set.Decrypt(kv.Key, kv.Value)
	if err != nil {
		return nil, withKeyHint(err, kv.Key)
	}
	return plain, nil
}

// withKeyHint adds the unreadable key to the hint of err.
func withKeyHint(err error, key []byte) error {
	f := fault.From(err)
	return f.WithHint("key %q: %s", key, f.Hint)
}

func decryptPage(e *state.Encryption, page *mvcc.Page) error {
	for i := range page.KVs {
		plain, err := decryptValue(e, &page.KVs[i])
		if err != nil {
			return err
		}
		page.KVs[i].Value = plain
	}
	return nil
}

// readDecrypted reads a page of SpaceEtcd and decrypts it if an encryption configuration has ever
// been declared.
func readDecrypted(m *state.Machine, from storage.Reader, space *mvcc.Space, q mvcc.Query) (mvcc.Page, error) {
	for {
		before := m.Encryption()
		page, err := readOnce(m, from, space, q)
		if err == nil || m.Encryption() == before {
			return page, err
		}
	}
}

func readOnce(m *state.Machine, from storage.Reader, space *mvcc.Space, q mvcc.Query) (mvcc.Page, error) {
	byValue := q.Target == mvcc.SortByValue && !q.CountOnly
	requested := q
	if byValue {
		// Storage cannot sort by encrypted values, so read the whole range, decrypt it and sort it
		// here.
		q.Target, q.Order, q.KeysOnly, q.MaxBytes = mvcc.SortByKey, mvcc.SortNone, false, 0
		switch {
		case requested.Order != mvcc.SortNone:
			q.Limit = 0
		case requested.Limit > 0: // as in etcd, sort one key beyond the limit if no sort order is specified
			q.Limit++
		}
	}
	page, err := space.Read(from, q)
	if err != nil {
		return page, err
	}
	e := m.Encryption() // load the configuration after the read so that it covers every value in the page
	if e == nil {
		return space.Read(from, requested)
	}
	if err := decryptPage(e, &page); err != nil {
		return mvcc.Page{}, err
	}
	if byValue {
		sortByValue(&page, requested)
	}
	return page, nil
}

func sortByValue(page *mvcc.Page, q mvcc.Query) {
	slices.SortStableFunc(page.KVs, func(a, b mvcc.KV) int {
		order := bytes.Compare(a.Value, b.Value)
		if q.Order == mvcc.SortDescend {
			return -order
		}
		return order
	})
	if q.Limit > 0 && int64(len(page.KVs)) > q.Limit {
		page.KVs, page.More = page.KVs[:q.Limit], true
	}
	if q.KeysOnly {
		for i := range page.KVs {
			page.KVs[i].Value = nil
		}
	}
}

// decryptResult decrypts the previous values in the result of a write. The write has taken effect
// even if decryption fails.
func (b *base) decryptResult(sent state.Request, value any) (any, error) {
	e := b.current.Load().machine.Encryption()
	if e == nil || state.SpaceOf(sent) != mvcc.SpaceEtcd {
		return value, nil
	}
	var err error
	switch r := value.(type) {
	case *state.PutResult:
		err = decryptPrev(e, r)
	case *state.DeleteResult:
		err = decryptKVs(e, r.Prev)
	case *state.TxnResult:
		err = decryptTxn(e, r)
	}
	if err != nil {
		f := fault.From(err)
		return nil, f.WithHint("the write succeeded, but the previous value cannot be returned: %s", f.Hint)
	}
	return value, nil
}

func decryptPrev(e *state.Encryption, r *state.PutResult) error {
	if r.Prev == nil {
		return nil
	}
	prev := *r.Prev
	var err error
	if prev.Value, err = decryptValue(e, &prev); err == nil {
		r.Prev = &prev
	}
	return err
}

func decryptKVs(e *state.Encryption, kvs []mvcc.KV) error {
	return decryptPage(e, &mvcc.Page{KVs: kvs})
}

func decryptTxn(e *state.Encryption, r *state.TxnResult) error {
	for i := range r.Results {
		var err error
		switch op := &r.Results[i]; {
		case op.Range != nil:
			err = decryptPage(e, op.Range)
		case op.Put != nil:
			err = decryptPrev(e, op.Put)
		case op.Delete != nil:
			err = decryptKVs(e, op.Delete.Prev)
		case op.Txn != nil:
			err = decryptTxn(e, op.Txn)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkReadTxn rejects a read-only transaction that contains operations that are not supported on
// encrypted values.
func checkReadTxn(e *state.Encryption, t *state.Txn) error {
	if e.Set == nil {
		return state.ErrEncryptionUnreadable
	}
	for _, ops := range [...][]state.Op{t.Success, t.Failure} {
		for i := range ops {
			if q := ops[i].Range; q != nil && q.Target == mvcc.SortByValue && state.Covers(e.Set, q.Span) {
				return state.ErrValueOrder
			}
		}
	}
	return nil
}

// readTxnDecrypted runs a read-only transaction and decrypts the values.
func readTxnDecrypted(m *state.Machine, t *state.Txn, work *turns.Work) (*state.TxnResult, error) {
	if t.Space != mvcc.SpaceEtcd {
		return m.ReadTxn(t, work)
	}
	if e := m.Encryption(); e != nil {
		if err := checkReadTxn(e, t); err != nil {
			return nil, err
		}
	}
	res, err := m.ReadTxn(t, work)
	if err != nil {
		return nil, err
	}
	if e := m.Encryption(); e != nil {
		err = decryptTxn(e, res)
	}
	return res, err
}

// decryptKV decrypts one version of a key for a watcher.
func decryptKV(m *state.Machine, kv mvcc.KV, ok bool, err error) (mvcc.KV, bool, error) {
	e := m.Encryption()
	if e == nil || err != nil || !ok {
		return kv, ok, err
	}
	kv.Value, err = decryptValue(e, &kv)
	return kv, ok, err
}

// spanAfter returns the rest of span after key.
func spanAfter(span storage.Span, key []byte) storage.Span {
	return storage.Span{Start: append(bytes.Clone(key), 0), End: span.End}
}
