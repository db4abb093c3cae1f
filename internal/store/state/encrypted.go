package state

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/k8sencrypt"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/storage"
)

const kindEncrypted requestKind = 13

// Encrypted is a write to SpaceEtcd whose values the proposer encrypted with the configuration that
// was active at Epoch. Apply rejects the write with ErrEncryptionChanged if a different
// configuration has become active. Apply also rejects plaintext writes while a configuration is
// active. These checks ensure that no value is stored under an outdated configuration.
type Encrypted struct {
	Epoch   int64   // SpaceCA revision of the active configuration; 0 if there was none
	Request Request // a *Put or *Txn on SpaceEtcd
}

// EncryptionLevel is the first feature level at which members may declare an encryption
// configuration.
const EncryptionLevel uint32 = 2

func (*Encrypted) kind() requestKind   { return kindEncrypted }
func (*Encrypted) level() uint32       { return EncryptionLevel }
func (e *Encrypted) name() string      { return e.Request.name() }
func (*Encrypted) space() mvcc.SpaceID { return mvcc.SpaceEtcd }

func (e *Encrypted) size() int { return 12 + Size(e.Request) }

// mustBeEncrypted reports whether r may write values that an encryption configuration covers.
// Package core encrypts the same set of requests.
func mustBeEncrypted(r Request) bool {
	switch r := r.(type) {
	case *Put:
		return r.Space == mvcc.SpaceEtcd
	case *Txn:
		return r.Space == mvcc.SpaceEtcd
	}
	return false
}

func (e *Encrypted) encode(b []byte) ([]byte, error) {
	if !mustBeEncrypted(e.Request) {
		return nil, fmt.Errorf("%w: %T cannot be encrypted", ErrEncode, e.Request)
	}
	return appendRequest(binary.AppendVarint(b, e.Epoch), e.Request)
}

func (e *Encrypted) decode(d *decoder) Request {
	e.Epoch = d.Varint()
	if len(d.B) == 0 || requestKind(d.B[0]) != kindPut && requestKind(d.B[0]) != kindTxn {
		d.Fail()
		return e
	}
	e.Request = d.request()
	if !d.Bad && !mustBeEncrypted(e.Request) {
		d.Fail()
	}
	return e
}

func (e *Encrypted) authorize(a authorizer, who policy.Principal) (*fault.Error, error) {
	if !mustBeEncrypted(e.Request) {
		return ErrPermissionDenied, nil
	}
	return a.request(&who, e.Request)
}

func (e *Encrypted) validate() *fault.Error {
	if e.Epoch < 0 || !mustBeEncrypted(e.Request) {
		return ErrMalformed
	}
	return e.Request.validate()
}

func (e *Encrypted) cost() int64 { return e.Request.cost() }

func (e *Encrypted) apply(a *application) (any, *fault.Error, error) {
	now, err := a.activeEncryption()
	if err != nil {
		return nil, nil, err
	}
	t, ok := e.Request.(*Txn)
	if !ok || now == nil || !comparesValues(t) { // no decryption here, so a member that cannot decrypt gets the same result
		return e.Request.apply(a)
	}
	if errors.Is(now.Err, ErrSecretPending) {
		a.encryptionChanged = true // the secret may have arrived in the meantime
		if now, err = a.activeEncryption(); err != nil {
			return nil, nil, err
		}
		if errors.Is(now.Err, ErrSecretPending) {
			return nil, nil, now.Err
		}
	}
	if now.Set == nil {
		return nil, ErrEncryptionUnreadable, nil
	}
	w := a.writer(t.Space)
	open := decryptedView{view: w, set: now.At(a.cluster.level), encryptedOperands: true}
	path, err := choose(open, t, nil)
	if err != nil {
		var f *fault.Error
		if errors.As(err, &f) && f.Kind != fault.Internal && errors.Is(err, errUnreadable) {
			return nil, f, nil
		}
		return nil, nil, err
	}
	return a.applyPath(w, t, path)
}

// ErrSecretPending is returned by Options.Unseal for a row that this member cannot decrypt yet. An
// entry that depends on the row is left unapplied. Rejecting the entry would lose a write on this
// member, because other members may be able to decrypt the row.
var ErrSecretPending = errors.New("this member has not yet received the current cluster secret from another member")

// Errors for encrypted writes.
var (
	// ErrEncryptionChanged indicates that the encryption configuration changed and nothing was
	// written. Package core re-encrypts and retries the request.
	ErrEncryptionChanged = fault.New(fault.Conflict, "the encryption configuration has changed meanwhile")
	// ErrEncryptionUnreadable is returned for every request that involves SpaceEtcd values while
	// the configuration cannot be decrypted.
	ErrEncryptionUnreadable = fault.New(fault.Corrupt, "the encryption configuration cannot be opened").
				WithHint("check a member's log for the cause, then start a member with the correct --encryption-provider-config to declare the configuration again")
	ErrValueRange = fault.New(fault.Unsupported, "the values of a range cannot be compared while an encryption configuration covers it").
			WithHint("compare the value of a single key, or compare versions or revisions")
	ErrValueOrder = fault.New(fault.Unsupported, "keys in a transaction cannot be sorted by value while an encryption configuration covers them").
			WithHint("sort by key or revision, or read the keys outside a transaction")
)

// Encryption is the encryption configuration at one position in the log. It is immutable.
type Encryption struct {
	// Epoch is the revision of the row that holds the active configuration, or 0 if every member
	// has withdrawn its configuration.
	Epoch int64
	// Set encrypts and decrypts values. If no configuration is active, new values are stored in
	// plaintext, and values that the store encrypted earlier cannot be read. Values encrypted by
	// clients pass through unchanged. If the configuration row cannot be decrypted, Set is nil, Err
	// holds the reason, and no SpaceEtcd values are served.
	Set *k8sencrypt.Set
	Err error
	// Member is the ID of the member that declared the active configuration.
	Member uint64
	// Declared is the number of members that declare a configuration. Same is the number of members
	// that declare the active configuration.
	Declared, Same int

	strict *k8sencrypt.Set // Set without k8sencrypt.Set.Passing
}

// At returns the Set to use for log commands at the given feature level. Members running earlier
// releases cannot read a client-encrypted value that is stored unchanged, and all members must
// evaluate comparisons identically.
func (e *Encryption) At(level uint32) *k8sencrypt.Set {
	if level < HistoryLevel {
		return e.strict
	}
	return e.Set
}

// use makes set the active Set. previous is the result of previousKeys.
func (e *Encryption) use(set *k8sencrypt.Set, previous []string) {
	e.strict, e.Set = set, set.WithPassthrough(previous)
}

// The SpaceCA rows that hold the encryption configuration.
const (
	EncryptionRows      = secretPrefix + "encryption/" // member ID as 16 hex digits -> encrypted EncryptionRow
	encryptionPurpose   = "encryption configuration"
	encryptionPrefixKey = "encryption/prefix" // the key prefix; written with the first row to distinguish a withdrawn configuration from none
	encryptionKeysKey   = "encryption/keys"   // key prefixes of all past configurations, one per line; written with encryptionPrefixKey
)

// EncryptionRow is the configuration that one member declares.
type EncryptionRow struct {
	Prefix string          `json:"prefix"` // prefix of the keys in the store
	Config json.RawMessage `json:"config"` // the canonical form
}

// EncryptionKey returns the SpaceCA key under which a member declares its configuration. The value
// is encrypted and bound to this key and to EncryptionPurpose.
func EncryptionKey(member uint64) []byte { return fmt.Appendf(nil, EncryptionRows+"%016x", member) }

// EncryptionPrefixKey returns the SpaceCA key that holds the prefix of the Kubernetes keys once a
// configuration has been declared.
func EncryptionPrefixKey() []byte { return []byte(encryptionPrefixKey) }

// EncryptionRecord returns the writes that accompany every declaration of an encryption
// configuration. The writes record the prefix and the encryption keys of set. The recorded keys are
// treated as the complete list of keys that the store may have used.
func EncryptionRecord(set *k8sencrypt.Set) []Op {
	return []Op{
		{Put: &Put{Space: mvcc.SpaceCA, Key: EncryptionPrefixKey(), Value: set.Prefix()}},
		{Put: &Put{Space: mvcc.SpaceCA, Key: []byte(encryptionKeysKey), Value: []byte(strings.Join(set.KeyPrefixes(), "\n"))}},
	}
}

// previousKeys reads the keys recorded by EncryptionRecord. Earlier releases write only the prefix
// row (mark), in which case the keys are unknown.
func previousKeys(read caReader, mark *mvcc.KV) ([]string, error) {
	page, err := read(mvcc.Query{Span: storage.KeySpan([]byte(encryptionKeysKey)), Limit: 1, NoCount: true})
	if err != nil || len(page.KVs) == 0 || page.KVs[0].ModRevision != mark.ModRevision {
		return k8sencrypt.AnyKey(), err
	}
	return strings.FieldsFunc(string(page.KVs[0].Value), func(r rune) bool { return r == '\n' }), nil
}

// EncryptionPurpose returns the purpose string that an encrypted configuration row is bound to.
func EncryptionPurpose() string { return encryptionPurpose }

// Encryption returns the encryption configuration, or nil if none has ever been declared.
func (m *Machine) Encryption() *Encryption { return m.encryption.Load() }

// caReader reads SpaceCA from either the published state or the batch being built.
type caReader func(q mvcc.Query) (mvcc.Page, error)

// loadEncryption builds the configuration from its rows. It ignores rows of removed members.
func (m *Machine) loadEncryption(read caReader, cluster *clusterView) (*Encryption, error) {
	mark, err := read(mvcc.Query{Span: storage.KeySpan(EncryptionPrefixKey()), Limit: 1, NoCount: true})
	if err != nil || len(mark.KVs) == 0 {
		return nil, err
	}
	rows, err := read(mvcc.Query{Span: storage.Span{Start: []byte(EncryptionRows), End: []byte(secretPrefix + "encryption0")}, NoCount: true})
	if err != nil {
		return nil, err
	}
	previous, err := previousKeys(read, &mark.KVs[0])
	if err != nil {
		return nil, err
	}
	e := &Encryption{}
	var newest *mvcc.KV
	for i := range rows.KVs {
		kv := &rows.KVs[i]
		id, err := strconv.ParseUint(string(kv.Key[len(EncryptionRows):]), 16, 64)
		if err != nil || cluster.member(id) == nil {
			continue
		}
		e.Declared++
		if newest == nil || kv.ModRevision > newest.ModRevision {
			newest, e.Member = kv, id
		}
	}
	if newest == nil {
		e.use(k8sencrypt.NewSet(nil, string(mark.KVs[0].Value)), previous)
		return e, nil
	}
	e.Epoch = newest.ModRevision
	own, err := m.decryptRow(newest)
	if err != nil {
		e.Err = err
		return e, nil
	}
	config, err := k8sencrypt.ParseStored(own.Config)
	if err != nil {
		e.Err = fmt.Errorf("configuration of member %x: %w", e.Member, err)
		return e, nil
	}
	e.use(k8sencrypt.NewSet(config, own.Prefix), previous)
	for i := range rows.KVs {
		row, err := m.decryptRow(&rows.KVs[i])
		if err == nil && string(row.Config) == string(own.Config) && row.Prefix == own.Prefix {
			e.Same++
		}
	}
	return e, nil
}

func (m *Machine) decryptRow(kv *mvcc.KV) (EncryptionRow, error) {
	var row EncryptionRow
	if m.unseal == nil {
		return row, errors.New("the state machine was opened without the cluster secret")
	}
	plain, err := m.unseal(encryptionPurpose, string(kv.Key), kv.Value)
	if err == nil {
		err = json.Unmarshal(plain, &row)
	}
	if err != nil {
		return row, fmt.Errorf("row %s: %w", kv.Key, err)
	}
	return row, nil
}

// isEncryptionKey reports whether a key of SpaceCA belongs to the configuration.
func isEncryptionKey(key []byte) bool {
	return len(key) >= len(EncryptionRows) && string(key[:len(EncryptionRows)]) == EncryptionRows ||
		string(key) == encryptionPrefixKey || string(key) == encryptionKeysKey
}

// activeEncryption returns the configuration that is active at the current log position.
func (a *application) activeEncryption() (*Encryption, error) {
	if !a.encryptionChanged {
		return a.encryption, nil
	}
	e, err := a.m.loadEncryption(a.writer(mvcc.SpaceCA).Read, a.cluster)
	if err != nil {
		return nil, err
	}
	a.encryption, a.encryptionChanged, a.encryptionOwned = e, false, true
	return e, nil
}

// checkEncryption rejects a write that was not encrypted with the configuration that is active at
// the current log position.
func (a *application) checkEncryption(r Request) (*fault.Error, error) {
	if a.encryption == nil && !a.encryptionChanged {
		if e, ok := r.(*Encrypted); ok && e.Epoch != 0 {
			return ErrEncryptionChanged, nil
		}
		return nil, nil
	}
	now, err := a.activeEncryption()
	if err != nil {
		return nil, err
	}
	epoch := int64(0)
	if now != nil {
		epoch = now.Epoch
	}
	if e, ok := r.(*Encrypted); ok {
		if e.Epoch != epoch {
			return ErrEncryptionChanged, nil
		}
		return nil, nil
	}
	if epoch != 0 && mustBeEncrypted(r) {
		return ErrEncryptionChanged, nil
	}
	return nil, nil
}

// comparesValues reports whether t, or a transaction nested in it, compares a value.
func comparesValues(t *Txn) bool {
	for i := range t.Compare {
		if t.Compare[i].Target == CompareValue {
			return true
		}
	}
	for _, ops := range [...][]Op{t.Success, t.Failure} {
		for i := range ops {
			if ops[i].Txn != nil && comparesValues(ops[i].Txn) {
				return true
			}
		}
	}
	return false
}

// errUnreadable marks a value that cannot be decrypted. This error rejects the request and is not
// treated as a storage failure.
var errUnreadable = errors.New("value cannot be decrypted")

// decryptedView wraps a view and decrypts its values for comparisons.
type decryptedView struct {
	view
	set               *k8sencrypt.Set
	encryptedOperands bool // the comparison operands are also encrypted, as they are in the log
}

// Get implements view.
func (o decryptedView) Get(key []byte, withValue bool) (mvcc.KV, bool, error) {
	kv, ok, err := o.view.Get(key, withValue)
	if err != nil || !ok || !withValue {
		return kv, ok, err
	}
	kv.Value, err = o.decrypt(key, kv.Value)
	return kv, ok, err
}

func (o decryptedView) decrypt(key, stored []byte) ([]byte, error) {
	plain, _, err := o.set.Decrypt(key, stored)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return plain, nil
}

// decryptOperand returns the comparison with its operand decrypted.
func (o decryptedView) decryptOperand(c *Compare) (*Compare, error) {
	if c.Target != CompareValue {
		return c, nil
	}
	if !c.Span.SingleKey() {
		if Covers(o.set, c.Span) {
			return nil, fmt.Errorf("%w: %w", errUnreadable, ErrValueRange)
		}
		return c, nil
	}
	if !o.encryptedOperands || !o.set.Covers(c.Span.Start) {
		return c, nil
	}
	plain := *c
	var err error
	plain.Value, err = o.decrypt(c.Span.Start, c.Value)
	return &plain, err
}

// Covers reports whether a configuration covers any key in span.
func Covers(set *k8sencrypt.Set, span storage.Span) bool {
	prefix := set.Prefix()
	end := append([]byte(nil), prefix...)
	end[len(end)-1]++ // the prefix ends with a slash
	return span.Overlaps(storage.Span{Start: prefix, End: end})
}

// EncryptionInForce returns the active configuration as it was declared (an EncryptionRow in JSON),
// or nil if no configuration is active. A restore needs the configuration because the declaring
// member does not exist in the restored cluster.
func (m *Machine) EncryptionInForce() ([]byte, error) {
	e := m.Encryption()
	if e == nil || e.Epoch == 0 {
		return nil, nil
	}
	if e.Err != nil {
		return nil, e.Err
	}
	page, err := m.spaces[mvcc.SpaceCA].Read(m.engine, mvcc.Query{Span: storage.KeySpan(EncryptionKey(e.Member)), Limit: 1, NoCount: true})
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return m.unseal(encryptionPurpose, string(page.KVs[0].Key), page.KVs[0].Value)
}
