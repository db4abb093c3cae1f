package authority

import (
	"bytes"
	"context"
	"crypto"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"strings"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

// Clients may fetch lists slowly, and must not delay each other. So lists up to listKept bytes, of up to listsKept authorities, are kept
// in memory once for all clients.
const (
	listKept  = 256 << 10
	listsKept = 16
)

// List is the present revocation list of an authority.
type List struct {
	Authority string
	Number    int64
	Made      time.Time
	Size      int64
	Whole     []byte // the whole list, DER; nil if it is large: then Write makes it piece by piece

	lists *CRLs
	n     *Named
	r     *listRecord
}

// Write writes a list in bounded memory.
func (l *List) Write(ctx context.Context, w io.Writer) error {
	return l.lists.writeList(ctx, l.n, l.r, w)
}

// CRLs signs, renews and serves revocation lists, full and delta.
type CRLs struct {
	*base
	own       *ClusterIssuers
	directory *Directory
	signers   *signers

	kept struct {
		sync.Mutex
		lists map[string]keptList // by issuer
	}
}

// List returns the present list in the state that this member has applied. Anybody may call it, so it never makes a new list. With
// DeltaSuffix after the name it is the delta list.
func (rl *CRLs) List(ctx context.Context, name string) (*List, error) {
	name, delta := strings.CutSuffix(name, pkitypes.DeltaSuffix)
	n, err := rl.directory.served(ctx, name, true)
	if err != nil {
		return nil, err
	}
	return rl.openList(ctx, n, delta)
}

// RenewedList does the same, but makes a new list first if one is due.
func (rl *CRLs) RenewedList(ctx context.Context, name string) (*List, error) {
	name, delta := strings.CutSuffix(name, pkitypes.DeltaSuffix)
	n, err := rl.directory.served(ctx, name, false)
	if err != nil {
		return nil, err
	}
	if n.Certificate() == nil {
		return nil, pkitypes.ErrWaiting
	}
	// After a linearizable read this member has applied every revocation that was committed.
	if _, err := rl.kv(ctx, changedKey(certs.KeyDigest(n.Certificate()))); err != nil {
		return nil, err
	}
	if delta {
		r, err := rl.deltas(n).renew(ctx, false)
		if err != nil {
			return nil, err
		}
		if r != nil { // otherwise a full list has to come first
			return rl.openList(ctx, n, delta)
		}
	}
	if err := rl.renewCRL(ctx, n); err != nil {
		return nil, err
	}
	return rl.openList(ctx, n, delta)
}

func (rl *CRLs) openList(ctx context.Context, n *Named, delta bool) (*List, error) {
	if n.Certificate() == nil {
		return nil, pkitypes.ErrWaiting
	}
	r, _, err := rl.list(ctx, certs.KeyDigest(n.Certificate()), true)
	none := pkitypes.ErrNoList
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
	l := &List{Authority: n.Name, Number: r.Number, Made: r.made(), lists: rl, n: n, r: r}
	if l.Size, err = r.list(n).Size(r.Signature); err == nil && l.Size <= listKept {
		l.Whole, err = rl.wholeList(ctx, n, r)
	}
	return l, err
}

// keptList is a whole list in memory.
type keptList struct {
	record listRecord
	der    []byte
}

// wholeList returns the bytes of a list of at most listKept bytes.
func (rl *CRLs) wholeList(ctx context.Context, n *Named, r *listRecord) ([]byte, error) {
	issuer := certs.KeyDigest(n.Certificate())
	if r.Base != nil {
		issuer += pkitypes.DeltaSuffix
	}
	rl.kept.Lock()
	defer rl.kept.Unlock()
	if k, ok := rl.kept.lists[issuer]; ok && k.record.Number == r.Number && k.record.Revision == r.Revision && k.record.This.Equal(r.This) {
		return k.der, nil
	}
	var b bytes.Buffer
	if err := rl.writeList(ctx, n, r, &b); err != nil {
		return nil, err
	}
	if rl.kept.lists == nil || len(rl.kept.lists) >= listsKept {
		rl.kept.lists = map[string]keptList{}
	}
	rl.kept.lists[issuer] = keptList{*r, b.Bytes()}
	return b.Bytes(), nil
}

// listRecord is the row of the present revocation list. The lines of the list are the revocations up to Revision. With them and the
// signature every member can write the same list, and none has to store it.
type listRecord struct {
	Number    int64           `json:"number"`
	Made      time.Time       `json:"made,omitzero"` // lists of older builds do not have this field; they were made at This
	This      time.Time       `json:"thisUpdate"`
	Next      time.Time       `json:"nextUpdate"`
	Revision  int64           `json:"revision"` // of SpaceCA
	Count     int64           `json:"count"`
	Hash      string          `json:"hash"`
	Capped    bool            `json:"capped,omitempty"`    // no line has a later time than the list
	Anonymous bool            `json:"anonymous,omitempty"` // the list has no authority key identifier
	Signature certs.Signature `json:"signature"`

	Changes  int64     `json:"changes,omitempty"`  // the version of changedKey at Revision
	Freshest []string  `json:"freshest,omitempty"` // of a full list: the addresses of delta lists
	Base     *listMark `json:"base,omitempty"`     // of a delta list, whose lines are the journal from there up to Changes
	NextBase *listMark `json:"nextBase,omitempty"`
}

// anonymousLevel is the feature level from which every member can write a list without an authority key identifier. Below it, lists of
// issuers without a key identifier have an empty one, and OpenSSL does not find the issuer's certificate.
const anonymousLevel = 3

// cappedLevel is the feature level from which every member can write a list whose lines have no later time than the list.
const cappedLevel = state.RotationLevel

// From these feature levels on, every member counts delta lists when it numbers a full one, and serves the addresses that name a key.
const (
	deltaLevel = state.SecretLevel
	keyedLevel = state.SecretLevel
)

func listKey(issuer string) []byte { return []byte("crl/" + issuer) }

// list reads the row of the present list; nil if there is none.
func (rl *CRLs) list(ctx context.Context, issuer string, serializable bool) (*listRecord, *mvcc.KV, error) {
	return rl.listAt(ctx, listKey(issuer), serializable)
}

func (rl *CRLs) listAt(ctx context.Context, key []byte, serializable bool) (*listRecord, *mvcc.KV, error) {
	kv, err := rl.look(ctx, key, serializable)
	if err != nil || kv == nil {
		return nil, nil, err
	}
	var r listRecord
	if err := json.Unmarshal(kv.Value, &r); err != nil {
		return nil, nil, fmt.Errorf("the row of a revocation list: %w", err)
	}
	return &r, kv, nil
}

func (r *listRecord) list(n *Named) *certs.List {
	l := &certs.List{Issuer: n.Certificate(), Number: big.NewInt(r.Number), This: r.This, Next: r.Next, Capped: r.Capped, Anonymous: r.Anonymous, Hash: r.Hash, Freshest: r.Freshest}
	if r.Base != nil {
		l.Base = big.NewInt(r.Base.Number)
	}
	return l
}

// lines reads the revocations of an issuer up to a revision, a page at a time, in the state that this member has applied.
func (rl *CRLs) lines(ctx context.Context, issuer string, revision int64) certs.Lines {
	prefix := string(revokedSpan(issuer, "").Start)
	return func(each func(certs.Revocation) error) error {
		return rl.scan(ctx, revokedSpan(issuer, ""), true, func(kv *mvcc.KV) error {
			if kv.CreateRevision > revision {
				return nil
			}
			serial, ok := new(big.Int).SetString(strings.TrimPrefix(string(kv.Key), prefix), 16)
			r, err := parseRevocation(kv)
			if err != nil || !ok {
				return fmt.Errorf("the row %s: %w", kv.Key, err)
			}
			return each(certs.Revocation{Serial: serial, At: r.At, Reason: r.Reason})
		})
	}
}

// made returns when the list was made; its thisUpdate is an hour earlier.
func (r *listRecord) made() time.Time {
	if r.Made.IsZero() {
		return r.This
	}
	return r.Made
}

// due returns when the list has to be renewed: after half of its life.
func (r *listRecord) due() time.Time {
	return r.made().Add(r.Next.Sub(r.made()) / 2)
}

// ListRoot makes the only revocation list of the root above the role issuers: some programs need a list of every CA in a chain. Only the
// founder has the root's key, so the list is valid for as long as the root.
func (rl *CRLs) ListRoot(ctx context.Context, key crypto.Signer) error {
	n := rootNamed(rootName, rl.own.Root())
	issuer := certs.KeyDigest(n.Certificate())
	there, _, err := rl.list(ctx, issuer, false)
	if err != nil || there != nil {
		return err
	}
	r := listRecord{Number: 1, Made: rl.o.Now().UTC().Truncate(time.Second), Next: n.Certificate().NotAfter.UTC()}
	r.This = certs.ListDate(r.Made, time.Time{})
	if r.Signature, err = r.list(n).Sign(rl.o.Rand, key, rl.lines(ctx, issuer, r.Revision)); err != nil {
		return err
	}
	row, err := putJSON(listKey(issuer), r)
	if err == nil {
		_, err = rl.commit(ctx, rl.o.System, []state.Compare{absent(row.Key)}, row)
	}
	return err
}

// listedAbove returns the name of the authority of this cluster that certified n, if it has a revocation list.
func (rl *CRLs) listedAbove(ctx context.Context, n *Named) (string, error) {
	switch n.Mode {
	case pkitypes.ModeInternal:
		return rl.directory.servicesAbove(ctx, n)
	case pkitypes.ModeRole:
		if list, _, err := rl.list(ctx, certs.KeyDigest(n.Chain[len(n.Chain)-1]), false); err != nil || list != nil {
			return rootName, err
		}
	case pkitypes.ModeRoot, pkitypes.ModeSelfSigned, pkitypes.ModeExternal:
	}
	return "", nil
}

func (rl *CRLs) writeList(ctx context.Context, n *Named, r *listRecord, w io.Writer) error {
	if r.Base != nil {
		lines, err := rl.deltas(n).read(ctx, r)
		if err != nil {
			return err
		}
		return r.list(n).Write(w, r.Signature, certs.LinesOf(lines))
	}
	return r.list(n).Write(w, r.Signature, rl.lines(ctx, certs.KeyDigest(n.Certificate()), r.Revision))
}
