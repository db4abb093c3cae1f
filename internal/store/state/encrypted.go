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

// Encrypted is a write to SpaceEtcd. The proposer has encrypted its values with the encryption configuration that was in force at
// Epoch. Apply refuses it with ErrEncryptionChanged if another configuration is in force by then, and also refuses a write in plain
// text while a configuration is in force. So no value is ever stored by the rules of a former configuration.
type Encrypted struct {
	Epoch   int64   // revision in SpaceCA of the configuration in force; 0: there was none
	Request Request // a *Put or a *Txn of SpaceEtcd
}

// EncryptionLevel is the feature level from which on members may declare an encryption configuration.
const EncryptionLevel uint32 = 2

func (*Encrypted) kind() requestKind   { return kindEncrypted }
func (*Encrypted) level() uint32       { return EncryptionLevel }
func (e *Encrypted) name() string      { return e.Request.name() }
func (*Encrypted) space() mvcc.SpaceID { return mvcc.SpaceEtcd }

func (e *Encrypted) size() int { return 12 + Size(e.Request) }

// mustBeEncrypted reports whether r may write values that an encryption configuration covers. Core encrypts the same requests.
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

func (e *Encrypted) authorize(a authority, who policy.Principal) (*fault.Error, error) {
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
	now, err := a.encryptionNow()
	if err != nil {
		return nil, nil, err
	}
	t, ok := e.Request.(*Txn)
	if !ok || now == nil || !comparesValues(t) { // nothing is decrypted here: a member that cannot decrypt must decide like the others
		return e.Request.apply(a)
	}
	if errors.Is(now.Err, ErrSecretPending) {
		a.encryptionChanged = true // it may have come since
		if now, err = a.encryptionNow(); err != nil {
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
	open := decryptedView{view: w, set: now.At(a.cluster.level), sealed: true}
	path, err := choose(open, t, nil)
	if err != nil {
		var f *fault.Error
		if errors.As(err, &f) && f.Kind != fault.Internal && errors.Is(err, errUnreadable) {
			return nil, f, nil
		}
		return nil, nil, err
	}
	return a.follow(w, t, path)
}

// ErrSecretPending is returned by Options.Unseal for a row that other members may be able to open. An entry that depends on the row is not
// applied then: to refuse it here would lose a write that the others make.
var ErrSecretPending = errors.New("this member has not learnt the present cluster secret from another one yet")

// Faults of encrypted writes.
var (
	// ErrEncryptionChanged says that nothing was written: core encrypts and proposes the request again.
	ErrEncryptionChanged = fault.New(fault.Conflict, "the encryption configuration has changed meanwhile")
	// ErrEncryptionUnreadable refuses every request about values of SpaceEtcd while the configuration cannot be decrypted.
	ErrEncryptionUnreadable = fault.New(fault.Corrupt, "the encryption configuration cannot be opened").
				WithHint("the log of a member says why; start a member with the right --encryption-provider-config to declare it anew")
	ErrValueRange = fault.New(fault.Unsupported, "the values of a range cannot be compared while an encryption configuration covers it").
			WithHint("compare the value of one key, or versions and revisions")
	ErrValueOrder = fault.New(fault.Unsupported, "keys in a transaction cannot be sorted by value while an encryption configuration covers them").
			WithHint("sort by key or revision, or read them outside of a transaction")
)

// Encryption is the encryption configuration at one place of the log. It is immutable.
type Encryption struct {
	// Epoch is the revision of the row that holds the configuration in force; 0: every member has withdrawn its configuration.
	Epoch int64
	// Set encrypts and decrypts values. If no configuration is in force, it stores everything in plain text and refuses to read
	// values that the store has encrypted. Values that clients have encrypted pass unchanged.
	// It is nil if the row cannot be decrypted: then Err says why, and no value of SpaceEtcd is served.
	Set *k8sencrypt.Set
	Err error
	// Member declared the configuration that is in force.
	Member uint64
	// Declared counts the members that declare a configuration, Same those that declare the one in force.
	Declared, Same int

	strict *k8sencrypt.Set // Set without transform.Set.Passing
}

// At returns the Set for commands in the log at a feature level. Members of earlier releases cannot
// read a foreign value that is stored unchanged, and must decide comparisons like all others.
func (e *Encryption) At(level uint32) *k8sencrypt.Set {
	if level < HistoryLevel {
		return e.strict
	}
	return e.Set
}

// use puts set in force. previous is the result of previousKeys.
func (e *Encryption) use(set *k8sencrypt.Set, previous []string) {
	e.strict, e.Set = set, set.Passing(previous)
}

// The rows of the configuration, in SpaceCA.
const (
	EncryptionRows      = secretPrefix + "encryption/" // member as 16 hex digits -> sealed EncryptionRow
	encryptionPurpose   = "encryption configuration"
	encryptionPrefixKey = "encryption/prefix" // holds the prefix of the keys; written with the first row, so that a withdrawn configuration differs from none
	encryptionKeysKey   = "encryption/keys"   // the key prefixes of all configurations so far, one a line; written with encryptionPrefixKey
)

// EncryptionRow is the configuration that one member declares.
type EncryptionRow struct {
	Prefix string          `json:"prefix"` // of the keys of the store
	Config json.RawMessage `json:"config"` // the canonical form
}

// EncryptionKey returns the key in SpaceCA under which a member declares its configuration. The value is sealed for this key and
// for EncryptionPurpose.
func EncryptionKey(member uint64) []byte { return fmt.Appendf(nil, EncryptionRows+"%016x", member) }

// EncryptionPrefixKey returns the key in SpaceCA that holds the prefix of the Kubernetes keys, once a configuration was declared.
func EncryptionPrefixKey() []byte { return []byte(encryptionPrefixKey) }

// EncryptionRecord returns the writes that record the prefix of set, and its keys as all those that
// the store may have used. They accompany every declaration.
func EncryptionRecord(set *k8sencrypt.Set) []Op {
	return []Op{
		{Put: &Put{Space: mvcc.SpaceCA, Key: EncryptionPrefixKey(), Value: set.Prefix()}},
		{Put: &Put{Space: mvcc.SpaceCA, Key: []byte(encryptionKeysKey), Value: []byte(strings.Join(set.KeyPrefixes(), "\n"))}},
	}
}

// previousKeys reads the keys that EncryptionRecord has recorded. An earlier release writes the
// prefix row, mark, alone; the keys are unknown then.
func previousKeys(read caReader, mark *mvcc.KV) ([]string, error) {
	page, err := read(mvcc.Query{Span: storage.KeySpan([]byte(encryptionKeysKey)), Limit: 1, NoCount: true})
	if err != nil || len(page.KVs) == 0 || page.KVs[0].ModRevision != mark.ModRevision {
		return k8sencrypt.AnyKey(), err
	}
	return strings.FieldsFunc(string(page.KVs[0].Value), func(r rune) bool { return r == '\n' }), nil
}

// EncryptionPurpose returns the purpose that a configuration's row is sealed for.
func EncryptionPurpose() string { return encryptionPurpose }

// Encryption returns the encryption configuration; nil if none was ever declared.
func (m *Machine) Encryption() *Encryption { return m.encryption.Load() }

// caReader reads SpaceCA, either the published state or the one that the current batch is building.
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
	own, err := m.openRow(newest)
	if err != nil {
		e.Err = err
		return e, nil
	}
	config, err := k8sencrypt.Parse(own.Config)
	if err != nil {
		e.Err = fmt.Errorf("the configuration of member %x: %w", e.Member, err)
		return e, nil
	}
	e.use(k8sencrypt.NewSet(config, own.Prefix), previous)
	for i := range rows.KVs {
		row, err := m.openRow(&rows.KVs[i])
		if err == nil && string(row.Config) == string(own.Config) && row.Prefix == own.Prefix {
			e.Same++
		}
	}
	return e, nil
}

func (m *Machine) openRow(kv *mvcc.KV) (EncryptionRow, error) {
	var row EncryptionRow
	if m.unseal == nil {
		return row, errors.New("this machine was opened without the cluster's secret")
	}
	plain, err := m.unseal(encryptionPurpose, string(kv.Key), kv.Value)
	if err == nil {
		err = json.Unmarshal(plain, &row)
	}
	if err != nil {
		return row, fmt.Errorf("the row %s: %w", kv.Key, err)
	}
	return row, nil
}

// isEncryptionKey reports whether a key of SpaceCA belongs to the configuration.
func isEncryptionKey(key []byte) bool {
	return len(key) >= len(EncryptionRows) && string(key[:len(EncryptionRows)]) == EncryptionRows ||
		string(key) == encryptionPrefixKey || string(key) == encryptionKeysKey
}

// encryptionNow returns the configuration in force at this place of the log.
func (a *application) encryptionNow() (*Encryption, error) {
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

// checkEncryption refuses a write that was not encrypted with the configuration in force at this place of the log.
func (a *application) checkEncryption(r Request) (*fault.Error, error) {
	if a.encryption == nil && !a.encryptionChanged {
		if e, ok := r.(*Encrypted); ok && e.Epoch != 0 {
			return ErrEncryptionChanged, nil
		}
		return nil, nil
	}
	now, err := a.encryptionNow()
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

// errUnreadable marks a value that cannot be decrypted: this refuses the request and is no failure of the storage.
var errUnreadable = errors.New("value cannot be decrypted")

// decryptedView decrypts the values of a view, for comparisons.
type decryptedView struct {
	view
	set    *k8sencrypt.Set
	sealed bool // the values in the comparisons are encrypted too, as in the log
}

// Get implements view.
func (o decryptedView) Get(key []byte, withValue bool) (mvcc.KV, bool, error) {
	kv, ok, err := o.view.Get(key, withValue)
	if err != nil || !ok || !withValue {
		return kv, ok, err
	}
	kv.Value, err = o.open(key, kv.Value)
	return kv, ok, err
}

func (o decryptedView) open(key, stored []byte) ([]byte, error) {
	plain, _, err := o.set.Decrypt(key, stored)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return plain, nil
}

// wanted returns the comparison with its own value in plain text.
func (o decryptedView) wanted(c *Compare) (*Compare, error) {
	if c.Target != CompareValue {
		return c, nil
	}
	if !c.Span.SingleKey() {
		if Covers(o.set, c.Span) {
			return nil, fmt.Errorf("%w: %w", errUnreadable, ErrValueRange)
		}
		return c, nil
	}
	if !o.sealed || !o.set.Covers(c.Span.Start) {
		return c, nil
	}
	plain := *c
	var err error
	plain.Value, err = o.open(c.Span.Start, c.Value)
	return &plain, err
}

// Covers reports whether a configuration covers some key of span.
func Covers(set *k8sencrypt.Set, span storage.Span) bool {
	prefix := set.Prefix()
	end := append([]byte(nil), prefix...)
	end[len(end)-1]++ // the prefix ends with a slash
	return span.Overlaps(storage.Span{Start: prefix, End: end})
}

// EncryptionInForce returns the configuration in force (an EncryptionRow in JSON) as its member declared it; nil if there is none. A
// restored cluster needs it, because that member does not exist there.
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
