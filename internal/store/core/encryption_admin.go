package core

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/k8sencrypt"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// recryptPage is how many keys one step of an audit or re-encryption reads.
const recryptPage = 500

// recryptBytes limits the bytes of values in one step. A larger value gets a step of its own.
const recryptBytes = 4 << 20

// EncryptionCount counts the keys of one resource that are encrypted with the same key.
type EncryptionCount struct {
	Resource string // such as "secrets"; empty for keys that are not objects of the Kubernetes API
	Stored   string // "aesgcm:key1"; "identity" for plain text
	Stale    bool   // a write would encrypt it differently now
	Foreign  bool   // a client has encrypted it, and the store keeps it unchanged
	Failure  string // why the values cannot be read; empty if they can
	Keys     int64
	Example  []byte // one of the keys, if they cannot be read
}

// EncryptionStep is the result of one step of an audit or re-encryption.
type EncryptionStep struct {
	Epoch    int64  // of the configuration in force
	Revision int64  // of the space
	Next     []byte // key where the next step starts; nil: this was the last step
	Keys     int64  // number of keys read
	Counts   []EncryptionCount
	Written  int64 // keys that this step has re-encrypted
	Changed  int64 // keys that a client has written at the same time, and so encrypted
}

func (s *EncryptionStep) count(key, stored []byte, set, writes *k8sencrypt.Set) (plain []byte, stale bool) {
	n := EncryptionCount{Stored: k8sencrypt.Label(stored)}
	if gr, ok := set.Resource(key); ok {
		n.Resource = gr.String()
	}
	plain, n.Stale, n.Failure = inspect(set, key, stored)
	n.Foreign = set.Foreign(stored)
	n.Stale = n.Stale || !n.Foreign && writes.Foreign(plain) // an earlier release encrypted it a second time
	s.Keys++
	for i := range s.Counts {
		have := &s.Counts[i]
		if have.Resource == n.Resource && have.Stored == n.Stored && have.Stale == n.Stale && have.Foreign == n.Foreign && have.Failure == n.Failure {
			have.Keys++
			return plain, n.Stale
		}
	}
	if n.Keys = 1; n.Failure != "" {
		n.Example = key
	}
	s.Counts = append(s.Counts, n)
	return plain, n.Stale
}

func inspect(set *k8sencrypt.Set, key, stored []byte) (plain []byte, stale bool, failure string) {
	plain, stale, err := set.Decrypt(key, stored)
	if err != nil {
		return nil, false, err.Error()
	}
	// Plain text is correct if the configuration does not list the resource.
	return plain, stale, ""
}

// Encryption administers the encryption of values.
type Encryption struct{ *base }

// mayEncrypt allows only admins, who administer the encryption configuration.
func (e *Encryption) mayEncrypt(ctx context.Context, who policy.Principal, action string) error {
	if err := e.checkRunning(ctx); err != nil {
		return err
	}
	if !who.IsAdmin() {
		e.refused(who, action, state.ErrPermissionDenied)
		return state.ErrPermissionDenied
	}
	return nil
}

// Encryption returns the encryption configuration on this member; nil if none was ever declared.
func (e *Encryption) Encryption(ctx context.Context, who policy.Principal) (*state.Encryption, error) {
	if err := e.mayEncrypt(ctx, who, "encryption status"); err != nil {
		return nil, err
	}
	return e.current.Load().machine.Encryption(), nil
}

// Stored returns a key of SpaceEtcd with its value as stored, without decrypting it; nil if there is no such key.
func (e *Encryption) Stored(ctx context.Context, who policy.Principal, key []byte) (*mvcc.KV, error) {
	if err := e.mayEncrypt(ctx, who, "encryption stored value"); err != nil {
		return nil, err
	}
	if len(key) == 0 {
		return nil, state.ErrEmptyKey
	}
	if err := e.checkRead(ctx, false); err != nil {
		return nil, err
	}
	page, err := e.storedPage(storage.KeySpan(key), 0, 1)
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return &page.KVs[0], nil
}

// storedPage reads SpaceEtcd without decrypting values.
func (e *Encryption) storedPage(span storage.Span, revision, limit int64) (mvcc.Page, error) {
	g := e.acquire()
	defer g.release()
	return g.machine.Space(mvcc.SpaceEtcd).Read(g.machine.Engine(), mvcc.Query{
		Span: span, Revision: revision, Limit: limit, MaxBytes: recryptBytes, NoCount: true,
	})
}

// encryptionSpan returns the keys that the configuration covers, starting at from (nil: at the first).
func encryptionSpan(set *k8sencrypt.Set, from []byte) storage.Span {
	span := prefixSpan(set.Prefix())
	if len(from) > 0 {
		span.Start = from
	}
	return span
}

// AuditEncryption reports how the next keys are encrypted, starting at from (nil: at the first). revision 0 is the newest; pass the same
// revision to every step to count the keys at one moment.
func (e *Encryption) AuditEncryption(ctx context.Context, who policy.Principal, from []byte, revision int64) (*EncryptionStep, error) {
	if err := e.mayEncrypt(ctx, who, "encryption audit"); err != nil {
		return nil, err
	}
	step, _, err := e.lookStored(ctx, from, revision)
	return step, err
}

// lookStored reads one page without decrypting it and counts its keys. It also returns the keys that a write would encrypt differently
// now, decrypted.
func (e *Encryption) lookStored(ctx context.Context, from []byte, revision int64) (*EncryptionStep, []mvcc.KV, error) {
	if err := e.checkRead(ctx, false); err != nil {
		return nil, nil, err
	}
	now, err := e.inForce()
	if err != nil {
		return nil, nil, err
	}
	span := encryptionSpan(now.Set, from)
	if span.Empty() {
		return &EncryptionStep{Epoch: now.Epoch, Revision: revision}, nil, nil
	}
	page, err := e.storedPage(span, revision, recryptPage)
	if err != nil {
		return nil, nil, err
	}
	if revision == 0 {
		revision = page.Revision
	}
	step := &EncryptionStep{Epoch: now.Epoch, Revision: revision}
	var stale []mvcc.KV
	writes := now.At(e.current.Load().machine.FeatureLevel())
	for i := range page.KVs {
		kv := page.KVs[i]
		plain, old := step.count(kv.Key, kv.Value, now.Set, writes)
		if old {
			kv.Value = plain
			stale = append(stale, kv)
		}
	}
	if page.More && len(page.KVs) > 0 {
		step.Next = spanAfter(span, page.KVs[len(page.KVs)-1].Key).Start
	}
	return step, stale, nil
}

// Reencrypt does one step of re-encrypting all values with the configuration in force: it writes the stale ones among the next keys
// again, each only if nobody has changed it at the same time. A key keeps its lease. Steps may be repeated from any key.
func (e *Encryption) Reencrypt(ctx context.Context, who policy.Principal, from []byte) (*EncryptionStep, error) {
	if err := e.mayEncrypt(ctx, who, "encryption rewrite"); err != nil {
		return nil, err
	}
	step, stale, err := e.lookStored(ctx, from, 0)
	if err != nil {
		return nil, err
	}
	if len(from) == 0 {
		if err := e.commitAudit(who, "encryption rewrite", fmt.Sprintf("configuration %d", step.Epoch)); err != nil {
			return nil, err
		}
	}
	for len(stale) > 0 {
		n, err := e.rewriteStale(ctx, who, step, stale)
		if err != nil {
			return nil, err
		}
		stale = stale[n:]
	}
	return step, nil
}

// rewriteStale proposes as many writes at once as the queue accepts, and waits for all of them.
func (e *Encryption) rewriteStale(ctx context.Context, who policy.Principal, step *EncryptionStep, stale []mvcc.KV) (int, error) {
	var waiters []*waiter
	var failure error
	for i := range stale {
		w, err := e.submitRewrite(ctx, who, &stale[i])
		if errors.Is(err, ErrTooManyRequests) && len(waiters) > 0 {
			break
		}
		if err != nil {
			failure = err
			break
		}
		waiters = append(waiters, w)
	}
	e.replog.Wake()
	for _, w := range waiters {
		<-w.done // Tick answers the request if the log does not
		res := w.result
		e.proposals.recycle(w)
		switch t, ok := res.Value.(*state.TxnResult); {
		case res.Err != nil:
			failure = errors.Join(failure, res.Err)
		case ok && t.Succeeded:
			step.Written++
		default:
			step.Changed++
		}
	}
	return len(waiters), failure
}

func (e *Encryption) submitRewrite(ctx context.Context, who policy.Principal, kv *mvcc.KV) (*waiter, error) {
	r := &state.Txn{
		Space:   mvcc.SpaceEtcd,
		Compare: []state.Compare{{Span: storage.KeySpan(kv.Key), Target: state.CompareMod, Number: kv.ModRevision}},
		Success: []state.Op{{Put: &state.Put{Space: mvcc.SpaceEtcd, Key: kv.Key, Value: kv.Value, IgnoreLease: true}}},
	}
	sent, err := e.checkProposal(ctx, who, r)
	if err != nil {
		return nil, err
	}
	return e.proposals.submit(state.Call{Who: who, Request: sent}, e.clock(), e.timeout, internalProposal{})
}

// inForce returns the configuration in force, for requests that administer it.
func (e *Encryption) inForce() (*state.Encryption, error) {
	now := e.current.Load().machine.Encryption()
	switch {
	case now == nil:
		return nil, ErrNoEncryption
	case now.Set == nil:
		return nil, fmt.Errorf("%w: %w", state.ErrEncryptionUnreadable, now.Err)
	}
	return now, nil
}

// ErrNoEncryption refuses a request that needs an encryption configuration, because none was ever declared.
var ErrNoEncryption = fault.New(fault.Conflict, "no encryption configuration was ever declared").
	WithHint("start a member with --encryption-provider-config FILE")

// ErrKeyNameTaken refuses a configuration that would make a client's encrypted values unreadable.
var ErrKeyNameTaken = fault.New(fault.Conflict, "the encryption configuration would make values unreadable that kube-apiserver has encrypted")

// CheckEncryption returns the Set that is in force once a member has declared next. It returns
// ErrKeyNameTaken if that Set cannot read an encrypted value that is served unchanged now.
func (e *Encryption) CheckEncryption(ctx context.Context, who policy.Principal, next *k8sencrypt.Set) (*k8sencrypt.Set, error) {
	if who.Kind() != policy.System {
		return nil, state.ErrPermissionDenied
	}
	if err := e.checkRead(ctx, false); err != nil {
		return nil, err
	}
	now := k8sencrypt.NewSet(nil, string(next.Prefix())).Passing(nil)
	if have := e.current.Load().machine.Encryption(); have != nil {
		if now = have.Set; now == nil { // the keys in force cannot be read
			return next.Passing(k8sencrypt.AnyKey()), nil
		}
	}
	previous := now.KeyPrefixes()
	next = next.Passing(previous)
	if bytes.Equal(now.Prefix(), next.Prefix()) && slices.Equal(previous, next.KeyPrefixes()) {
		return next, nil
	}
	anyEncrypted := k8sencrypt.NewSet(nil, "").Passing(nil)
	for span := encryptionSpan(next, nil); ctx.Err() == nil; {
		page, err := e.storedPage(span, 0, recryptPage)
		if err != nil {
			return nil, err
		}
		for i := range page.KVs {
			kv := &page.KVs[i]
			if !anyEncrypted.Foreign(kv.Value) || now.Covers(kv.Key) && !now.Foreign(kv.Value) {
				continue
			}
			if _, _, err := next.Decrypt(kv.Key, kv.Value); err != nil {
				return nil, ErrKeyNameTaken.WithHint("values are stored as %s, and the file has a key of that name that does not decrypt them. "+
					"Nothing was changed: rename the key in the file, or start without --encryption-provider-config", k8sencrypt.Label(kv.Value))
			}
		}
		if !page.More || len(page.KVs) == 0 {
			return next, nil
		}
		span = spanAfter(span, page.KVs[len(page.KVs)-1].Key)
	}
	return nil, ctx.Err()
}
