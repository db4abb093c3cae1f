package authority

import (
	"bytes"
	"context"
	"crypto"
	"fmt"
	"io"
	"math/big"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// A client that downloads a CRL slowly must not delay other clients. Up to maxCachedCRLs CRLs of at
// most maxCachedCRLBytes each are therefore cached in memory and shared by all clients.
const (
	maxCachedCRLBytes = 256 << 10
	maxCachedCRLs     = 16
)

// CRL is the current certificate revocation list (CRL) of a CA.
type CRL struct {
	Authority string
	Number    int64
	Issuer    string // digest of the signing key
	Made      time.Time
	Size      int64
	Whole     []byte // the encoded CRL; nil for a large CRL, which Write streams instead

	crls *CRLs
	n    *CA
	r    *crlRecord
}

// Write writes the CRL to w using a bounded amount of memory.
func (l *CRL) Write(ctx context.Context, w io.Writer) error {
	return l.crls.writeCRL(ctx, l.n, l.r, w)
}

// CRLs signs, renews and serves full and delta CRLs.
type CRLs struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	signers   *signers

	cache struct {
		sync.Mutex
		lists map[string]cachedCRL // keyed by issuer
	}
}

// Get returns the current CRL from this member's local state. Get never creates a CRL, because it
// serves unauthenticated clients. If name ends with DeltaSuffix, Get returns the delta CRL.
func (rl *CRLs) Get(ctx context.Context, name string) (*CRL, error) {
	name, delta := strings.CutSuffix(name, pkitypes.DeltaSuffix)
	n, err := rl.directory.lookupServed(ctx, name, true)
	if err != nil {
		return nil, err
	}
	return rl.openCRL(ctx, n, delta)
}

// GetMaintained is like Get, but refuses the last CRL of a retired key, which lacks all later
// revocations.
func (rl *CRLs) GetMaintained(ctx context.Context, name string) (*CRL, error) {
	name, delta := strings.CutSuffix(name, pkitypes.DeltaSuffix)
	n, err := rl.directory.lookupServed(ctx, name, true)
	if err != nil {
		return nil, err
	}
	if n.keyless {
		return nil, pkitypes.ErrKeyRetired
	}
	return rl.openCRL(ctx, n, delta)
}

// GetFresh is like Get, but first renews the CRL if it is due.
func (rl *CRLs) GetFresh(ctx context.Context, name string) (*CRL, error) {
	name, delta := strings.CutSuffix(name, pkitypes.DeltaSuffix)
	n, err := rl.directory.lookupServed(ctx, name, false)
	if err != nil {
		return nil, err
	}
	if n.Certificate() == nil {
		return nil, pkitypes.ErrAwaitingCertificate
	}
	// After a linearizable read, this member has applied every committed revocation.
	if _, err := rl.space.Get(ctx, changedKey(certs.KeyDigest(n.Certificate())), false); err != nil {
		return nil, err
	}
	if delta {
		r, err := rl.deltas(n).renew(ctx, false)
		if err != nil {
			return nil, err
		}
		if r != nil { // nil means that a full CRL must be signed first
			return rl.openCRL(ctx, n, delta)
		}
	}
	if err := rl.renewCRL(ctx, n); err != nil {
		return nil, err
	}
	return rl.openCRL(ctx, n, delta)
}

func (rl *CRLs) openCRL(ctx context.Context, n *CA, delta bool) (*CRL, error) {
	if n.Certificate() == nil {
		return nil, pkitypes.ErrAwaitingCertificate
	}
	r, _, err := rl.readRecord(ctx, certs.KeyDigest(n.Certificate()), true)
	none := pkitypes.ErrNoCRL
	if delta {
		r, err = rl.deltas(n).served(ctx)
		none = errNoDelta
	}
	if err != nil {
		return nil, err
	}
	if r == nil {
		return nil, none
	}
	l := &CRL{Authority: n.Name, Issuer: certs.KeyDigest(n.Certificate()), Number: r.Number, Made: r.createdAt(), crls: rl, n: n, r: r}
	if l.Size, err = r.template(n).Size(r.Signature); err == nil && l.Size <= maxCachedCRLBytes {
		l.Whole, err = rl.cachedDER(ctx, n, r)
	}
	return l, err
}

// cachedCRL is an encoded CRL that is cached in memory.
type cachedCRL struct {
	record crlRecord
	der    []byte
}

// cachedDER returns the DER encoding of a CRL of at most maxCachedCRLBytes.
func (rl *CRLs) cachedDER(ctx context.Context, n *CA, r *crlRecord) ([]byte, error) {
	issuer := certs.KeyDigest(n.Certificate())
	if r.Base != nil {
		issuer += pkitypes.DeltaSuffix
	}
	rl.cache.Lock()
	defer rl.cache.Unlock()
	if k, ok := rl.cache.lists[issuer]; ok && k.record.Number == r.Number && k.record.Revision == r.Revision && k.record.This.Equal(r.This) {
		return k.der, nil
	}
	var b bytes.Buffer
	if err := rl.writeCRL(ctx, n, r, &b); err != nil {
		return nil, err
	}
	if rl.cache.lists == nil || len(rl.cache.lists) >= maxCachedCRLs {
		rl.cache.lists = map[string]cachedCRL{}
	}
	rl.cache.lists[issuer] = cachedCRL{*r, b.Bytes()}
	return b.Bytes(), nil
}

// crlRecord is the row that describes the current CRL. The entries of the CRL are the revocations
// up to Revision. Every member can reproduce the same CRL from those revocations and the signature,
// so the CRL itself is not stored.
type crlRecord struct {
	Number    int64           `json:"number"`
	Made      time.Time       `json:"made,omitzero"` // zero in rows of older releases, which were created at This
	This      time.Time       `json:"thisUpdate"`
	Next      time.Time       `json:"nextUpdate"`
	Revision  int64           `json:"revision"` // revision of SpaceCA
	Count     int64           `json:"count"`
	Hash      string          `json:"hash"`
	Capped    bool            `json:"capped,omitempty"`    // entry dates are capped at the date of the CRL
	Anonymous bool            `json:"anonymous,omitempty"` // the CRL has no authority key identifier
	Signature certs.Signature `json:"signature"`
	Cutoff    time.Time       `json:"cutoff,omitzero"` // certificates that expired and were revoked before it are omitted

	Changes  int64    `json:"changes,omitempty"`  // version of the changedKey row at Revision
	Freshest []string `json:"freshest,omitempty"` // full CRL only: URLs of the delta CRL
	Base     *crlRef  `json:"base,omitempty"`     // delta CRL only: its entries are the journal from Base to Changes
	NextBase *crlRef  `json:"nextBase,omitempty"`
}

// omitKeyIDLevel is the feature level from which all members can write a CRL without an authority
// key identifier. Below this level, the CRL of an issuer without a key identifier contains an empty
// identifier, which prevents OpenSSL from finding the issuer's certificate.
const omitKeyIDLevel = 3

// cappedLevel is the feature level from which all members can cap the dates of CRL entries at the
// date of the CRL.
const cappedLevel = state.RotationLevel

// From these feature levels, all members account for delta CRLs when assigning a number to a full
// CRL, and serve key-specific URLs.
const (
	deltaLevel = state.SecretLevel
	keyedLevel = state.SecretLevel
)

func crlKey(issuer string) []byte { return []byte(caspace.CRLRows + issuer) }

// readRecord returns the row of the current CRL, or nil if there is none.
func (rl *CRLs) readRecord(ctx context.Context, issuer string, serializable bool) (r *crlRecord, revision int64, err error) {
	revision, err = rl.space.Load(ctx, crlKey(issuer), serializable, &r)
	return r, revision, err
}

func (r *crlRecord) template(n *CA) *certs.List {
	l := &certs.List{Issuer: n.Certificate(), Number: big.NewInt(r.Number), This: r.This, Next: r.Next, Capped: r.Capped, Anonymous: r.Anonymous, Hash: r.Hash, Freshest: r.Freshest}
	if r.Base != nil {
		l.Base = big.NewInt(r.Base.Number)
	}
	return l
}

// entries iterates over the entries of the full CRL that list describes. It reads this member's local
// state one page at a time.
func (rl *CRLs) entries(ctx context.Context, issuer string, list *crlRecord) certs.Entries {
	prefix := string(revokedSpan(issuer, "").Start)
	return func(each func(certs.Revocation) error) error {
		return rl.space.Scan(ctx, revokedSpan(issuer, ""), true, func(kv *mvcc.KV) error {
			if kv.CreateRevision > list.Revision {
				return nil
			}
			serial, ok := new(big.Int).SetString(strings.TrimPrefix(string(kv.Key), prefix), 16)
			r, err := parseRevocation(kv)
			if err != nil || !ok {
				return fmt.Errorf("read row %s: %w", kv.Key, err)
			}
			if r.At.Before(list.Cutoff) {
				if omit, err := rl.expiredBefore(ctx, issuedKey(issuer, string(kv.Key[len(prefix):])), list); err != nil || omit {
					return err
				}
			}
			return each(certs.Revocation{Serial: serial, At: r.At, Reason: r.Reason})
		})
	}
}

// expiredBefore reports whether the record at key shows that its certificate expired before the cutoff
// of list. A record that is newer than list does not count, so that the CRL remains reproducible.
func (rl *CRLs) expiredBefore(ctx context.Context, key []byte, list *crlRecord) (bool, error) {
	kv, err := rl.space.Get(ctx, key, true)
	if err != nil || kv == nil || kv.CreateRevision > list.Revision {
		return false, err
	}
	var r issuedRecord
	err = caspace.Decode(kv, &r)
	return err == nil && !r.NotAfter.IsZero() && r.NotAfter.Before(list.Cutoff), err
}

// createdAt returns the time at which the CRL was created. Its thisUpdate field is an hour earlier.
func (r *crlRecord) createdAt() time.Time {
	if r.Made.IsZero() {
		return r.This
	}
	return r.Made
}

// renewAt returns the time at which the CRL must be renewed, which is halfway through its lifetime.
func (r *crlRecord) renewAt() time.Time {
	return r.createdAt().Add(r.Next.Sub(r.createdAt()) / 2)
}

// CreateRootCRL creates the only CRL of the cluster root, because some programs require a CRL for
// every CA in a chain. Only the member that bootstrapped the cluster has the root key, so the CRL
// is valid until the root expires.
func (rl *CRLs) CreateRootCRL(ctx context.Context, key crypto.Signer) error {
	n := rootCA(rootName, rl.own.Root())
	issuer := certs.KeyDigest(n.Certificate())
	existing, _, err := rl.readRecord(ctx, issuer, false)
	if err != nil || existing != nil {
		return err
	}
	r := crlRecord{Number: 1, Made: rl.now(), Next: n.Certificate().NotAfter.UTC()}
	r.This = certs.ListDate(r.Made, time.Time{})
	if r.Signature, err = r.template(n).Sign(rl.o.Rand, key, rl.entries(ctx, issuer, &r)); err != nil {
		return err
	}
	_, err = rl.update(ctx, rl.o.System, crlKey(issuer), 0, r)
	return err
}

// parentWithCRL returns the name of the CA in this cluster that signed n, if that CA has a CRL.
func (rl *CRLs) parentWithCRL(ctx context.Context, n *CA) (string, error) {
	switch n.Mode {
	case pkitypes.ModeInternal:
		return rl.directory.parentServicesRoot(ctx, n)
	case pkitypes.ModeRole:
		if list, _, err := rl.readRecord(ctx, certs.KeyDigest(n.Chain[len(n.Chain)-1]), false); err != nil || list != nil {
			return rootName, err
		}
	case pkitypes.ModeRoot, pkitypes.ModeSelfSigned, pkitypes.ModeExternal:
	}
	return "", nil
}

func (rl *CRLs) writeCRL(ctx context.Context, n *CA, r *crlRecord, w io.Writer) error {
	if r.Base != nil {
		lines, err := rl.deltas(n).read(ctx, r)
		if err != nil {
			return err
		}
		return r.template(n).Write(w, r.Signature, certs.EntriesOf(lines))
	}
	return r.template(n).Write(w, r.Signature, rl.entries(ctx, certs.KeyDigest(n.Certificate()), r))
}
