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

// recryptPage is the number of keys that one audit or re-encryption step reads.
const recryptPage = 500

// recryptBytes limits the total size of the values in one step. A larger value is processed in a
// step of its own.
const recryptBytes = 4 << 20

// EncryptionCount counts the keys of one resource that are encrypted with the same key.
type EncryptionCount struct {
	Resource string // such as "secrets"; empty for keys that are not objects of the Kubernetes API
	Stored   string // such as "aesgcm:key1"; "identity" for plaintext
	Stale    bool   // a new write would encrypt the values differently
	Foreign  bool   // a client encrypted the values, and they are stored unchanged
	Failure  string // why the values are unreadable; empty if they are readable
	Keys     int64
	Example  []byte // one affected key, if the values are unreadable
}

// EncryptionStep is the result of one step of an audit or re-encryption.
type EncryptionStep struct {
	Epoch    int64  // epoch of the active configuration
	Revision int64  // revision of the space
	Next     []byte // first key of the next step; nil after the last step
	Keys     int64  // number of keys read
	Counts   []EncryptionCount
	Written  int64 // number of keys re-encrypted by this step
	Changed  int64 // number of keys skipped because a concurrent client write re-encrypted them
}

func (s *EncryptionStep) count(key, stored []byte, set, writes *k8sencrypt.Set) (plain []byte, stale bool) {
	n := EncryptionCount{Stored: k8sencrypt.Label(stored)}
	if gr, ok := set.Resource(key); ok {
		n.Resource = gr.String()
	}
	plain, n.Stale, n.Failure = inspect(set, key, stored)
	n.Foreign = set.Foreign(stored)
	n.Stale = n.Stale || !n.Foreign && writes.Foreign(plain) // double-encrypted by an earlier release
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
	// Plaintext is expected if the configuration does not list the resource.
	return plain, stale, ""
}

// Encryption is the part of Core that administers the encryption of Kubernetes values; callers
// reach it as Core.Encryption.
type Encryption struct{ *base }

// mayManage checks that who may manage the encryption configuration.
func (e *Encryption) mayManage(ctx context.Context, who policy.Principal, action string) error {
	if err := e.checkRunning(ctx); err != nil {
		return err
	}
	return e.Require(who, policy.EncryptionManage, action)
}

// Encryption returns this member's encryption configuration, or nil if none has ever been declared.
func (e *Encryption) Encryption(ctx context.Context, who policy.Principal) (*state.Encryption, error) {
	if err := e.mayManage(ctx, who, "encryption status"); err != nil {
		return nil, err
	}
	return e.current.Load().machine.Encryption(), nil
}

// Stored returns a key of SpaceEtcd with its raw, undecrypted value, or nil if the key does not
// exist.
func (e *Encryption) Stored(ctx context.Context, who policy.Principal, key []byte) (*mvcc.KV, error) {
	if err := e.mayManage(ctx, who, "encryption stored value"); err != nil {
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

// encryptionSpan returns the key range that the configuration covers, starting at from. If from is
// nil, it returns the whole range.
func encryptionSpan(set *k8sencrypt.Set, from []byte) storage.Span {
	span := storage.PrefixSpan(set.Prefix())
	if len(from) > 0 {
		span.Start = from
	}
	return span
}

// AuditEncryption reports how the next page of keys is encrypted, starting at from, or at the first
// key if from is nil. A revision of 0 means the latest revision. Pass the same revision to every
// step to get consistent counts.
func (e *Encryption) AuditEncryption(ctx context.Context, who policy.Principal, from []byte, revision int64) (*EncryptionStep, error) {
	if err := e.mayManage(ctx, who, "encryption audit"); err != nil {
		return nil, err
	}
	step, _, err := e.scanStored(ctx, from, revision)
	return step, err
}

// scanStored reads one page of raw values and counts its keys. It also returns the stale keys,
// which a new write would encrypt differently, with their values decrypted.
func (e *Encryption) scanStored(ctx context.Context, from []byte, revision int64) (*EncryptionStep, []mvcc.KV, error) {
	if err := e.checkRead(ctx, false); err != nil {
		return nil, nil, err
	}
	now, err := e.activeConfig()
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

// Reencrypt performs one step of re-encrypting all values with the active configuration. It
// rewrites each stale key in the next page, unless the key is modified concurrently. Keys keep
// their leases. It is safe to repeat a step or to restart from any key.
func (e *Encryption) Reencrypt(ctx context.Context, who policy.Principal, from []byte) (*EncryptionStep, error) {
	if err := e.mayManage(ctx, who, "encryption rewrite"); err != nil {
		return nil, err
	}
	step, stale, err := e.scanStored(ctx, from, 0)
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

// rewriteStale proposes as many writes as the queue accepts and waits for all of them.
func (e *Encryption) rewriteStale(ctx context.Context, who policy.Principal, step *EncryptionStep, stale []mvcc.KV) (int, error) {
	var waiters []*waiter
	var failure error
	for i := range stale {
		w, err := e.submitRewrite(ctx, who, &stale[i])
		if errors.Is(err, fault.ErrTooManyRequests) && len(waiters) > 0 {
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
		<-w.done // Tick times the request out if it is never applied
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
	var held reservation
	sent, err := e.checkProposal(ctx, who, r, &held)
	if held.release(); err != nil {
		return nil, err
	}
	return e.proposals.submit(e.flowOf(ctx), state.Call{Who: who, Request: sent}, e.clock(), e.timeout, internalProposal{})
}

// activeConfig returns the active encryption configuration for administrative requests.
func (e *Encryption) activeConfig() (*state.Encryption, error) {
	now := e.current.Load().machine.Encryption()
	switch {
	case now == nil:
		return nil, ErrNoEncryption
	case now.Set == nil:
		return nil, fmt.Errorf("%w: %w", state.ErrEncryptionUnreadable, now.Err)
	}
	return now, nil
}

// ErrNoEncryption is returned for a request that needs an encryption configuration when none has
// ever been declared.
var ErrNoEncryption = fault.New(fault.Conflict, "no encryption configuration has been declared").
	WithHint("start a member with --encryption-provider-config FILE")

// ErrKeyNameTaken is returned for a configuration that would make values encrypted by a client
// unreadable.
var ErrKeyNameTaken = fault.New(fault.Conflict, "the encryption configuration would make values encrypted by kube-apiserver unreadable")

// CheckEncryption returns the Set that will be active once a member declares the configuration
// next. ErrKeyNameTaken is returned if the new Set cannot decrypt a client-encrypted value that is
// currently served unchanged.
func (e *Encryption) CheckEncryption(ctx context.Context, who policy.Principal, next *k8sencrypt.Set) (*k8sencrypt.Set, error) {
	if who.Kind() != policy.System {
		return nil, state.ErrPermissionDenied
	}
	if err := e.checkRead(ctx, false); err != nil {
		return nil, err
	}
	now := k8sencrypt.NewSet(nil, string(next.Prefix())).WithPassthrough(nil)
	if have := e.current.Load().machine.Encryption(); have != nil {
		if now = have.Set; now == nil { // the active keys are unreadable
			return next.WithPassthrough(k8sencrypt.AnyKey()), nil
		}
	}
	previous := now.KeyPrefixes()
	next = next.WithPassthrough(previous)
	if bytes.Equal(now.Prefix(), next.Prefix()) && slices.Equal(previous, next.KeyPrefixes()) {
		return next, nil
	}
	anyEncrypted := k8sencrypt.NewSet(nil, "").WithPassthrough(nil)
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
				return nil, ErrKeyNameTaken.WithHint("values are stored as %s, and the file contains a key with that name that cannot decrypt them. "+
					"Nothing was changed. Rename the key in the file, or start without --encryption-provider-config", k8sencrypt.Label(kv.Value))
			}
		}
		if !page.More || len(page.KVs) == 0 {
			return next, nil
		}
		span = spanAfter(span, page.KVs[len(page.KVs)-1].Key)
	}
	return nil, ctx.Err()
}
